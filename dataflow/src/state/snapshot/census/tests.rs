//! Tests of changed types that serde reads through its buffer.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::*;
use crate::engine::snapshot::ValueEncoding;
use crate::erased::take_renamed;
use crate::record::Data;
use crate::state::snapshot::kept::tests::FORMS;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Seat {
    row: u8,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Booking {
    Paid {
        #[serde(alias = "sum")]
        amount: f32,
    },
    Split {
        amounts: Vec<f32>,
    },
    Priced {
        prices: BTreeMap<Seat, f32>,
    },
    Sent {
        mail: Option<String>,
    },
    Held {
        seats: BTreeSet<Seat>,
    },
}

/// Restores from a checkpoint and from a savepoint, which must agree.
fn restore(stored: &impl Data) -> Result<(), String> {
    let [checkpoint, savepoint] = FORMS.map(|form| {
        let bytes = form.encode_entries(&[(&1_u8, stored)]).unwrap();
        form.decode_entries::<u8, Booking>(&bytes).map(drop).map_err(|error| error.to_string())
    });
    assert_eq!(checkpoint, savepoint);
    savepoint
}

#[test]
fn rounding_is_found_below_an_alias_and_beside_its_result() {
    restore(&json!({"type": "Paid", "sum": 0.5})).unwrap();
    assert!(restore(&json!({"type": "Paid", "sum": 0.1})).unwrap_err().contains("rounded"));
    let neighbours = json!({"type": "Split", "amounts": [16_777_216.0, 16_777_217.0]});
    assert!(restore(&neighbours).unwrap_err().contains("16777217 would be rounded"));
    assert!(take_renamed().is_empty());
}

#[test]
fn map_with_struct_keys_is_checked() {
    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct Place {
        row: u8,
        place: u8,
    }

    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Old {
        Priced { prices: BTreeMap<Place, f64> },
    }

    let priced = |row, price| Old::Priced {
        prices: [(Place { row: 1, place: 1 }, 1.0), (Place { row, place: 2 }, price)].into(),
    };
    restore(&priced(2, 0.5)).unwrap();
    assert!(restore(&priced(1, 0.5)).unwrap_err().contains("removed field"));
    assert!(restore(&priced(2, 0.1)).unwrap_err().contains("rounded"));
}

#[test]
fn losses_within_a_tagged_enum_are_found() {
    restore(&json!({"type": "Paid", "amount": 7, "note": "removed"})).unwrap();
    restore(&json!({"type": "Held", "seats": [{"row": 2, "place": 1}, {"row": 1, "place": 2}]})).unwrap();
    for amount in [json!(16_777_217), json!(0.1)] {
        assert!(restore(&json!({"type": "Paid", "amount": amount})).unwrap_err().contains("rounded"));
    }
    let one_row = json!({"type": "Held", "seats": [{"row": 1, "place": 1}, {"row": 1, "place": 2}]});
    assert!(restore(&one_row).unwrap_err().contains("removed field"));
    assert!(take_renamed().is_empty());
    restore(&json!({"type": "Sent", "email": "a@b"})).unwrap();
    assert!(take_renamed().iter().any(|finding| finding.contains("`email`")));
}

#[test]
fn renamed_option_is_found_beside_a_namesake() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Old {
        email: Option<u8>,
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct New {
        mail: Option<u8>,
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct Other {
        id: u8,
        mail: u8,
    }

    fn is_found<T: Data>(stored: &impl Data) -> bool {
        let bytes = ValueEncoding::Described.encode_entries(&[(&1_u8, stored)]).unwrap();
        ValueEncoding::Described.decode_entries::<u8, T>(&bytes).unwrap();
        take_renamed().iter().any(|finding| finding.contains("`email`"))
    }

    assert!(is_found::<(New, Other)>(&(Old { email: Some(1) }, Other { id: 2, mail: 3 })));
    let sent = json!({"type": "Sent", "email": "a@b"});
    assert!(is_found::<(Booking, Other)>(&json!([sent, {"id": 2, "mail": 3}])));
    assert!(is_found::<(Booking, Old)>(&json!([sent, {"email": 3}])));
}

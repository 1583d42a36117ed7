//! Types with serde's attributes.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::types::Colour;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct TwoFields {
    pub(super) a: u8,
    pub(super) b: u8,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(super) enum Event {
    Click { user: String, page: Option<String> },
    Purchase { user: String, cents: u64 },
    Pair(TwoFields),
    End,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t", content = "c")]
pub(super) enum AdjacentlyTagged {
    Number(u64),
    Word(String),
    Two(u8, u8),
    Fields { a: u8 },
    End,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Untagged {
    Number(i64),
    Colour(Colour),
    Text(String),
    Fields { a: u8 },
    List(Vec<f64>),
    End,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct FlattenedFields {
    pub(super) number: u64,
    #[serde(flatten)]
    pub(super) two: TwoFields,
    #[serde(flatten)]
    pub(super) rest: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct FlatEvent {
    pub(super) id: u64,
    #[serde(flatten)]
    pub(super) event: Event,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub(super) struct Tagged {
    pub(super) number: u8,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct OmittedFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) a: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) list: Vec<u8>,
    pub(super) b: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct PairWithSkippedField(
    pub(super) u8,
    #[serde(default, skip_serializing_if = "Option::is_none")] pub(super) Option<u8>,
);

/// Read-only and write-only fields, as web services mark them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ReadOrWriteOnlyFields {
    pub(super) user: u64,
    #[serde(skip_serializing, default)]
    pub(super) card: u64,
    pub(super) amount: u64,
    #[serde(skip_deserializing)]
    pub(super) number: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct WriteOnlyFieldRecord {
    #[serde(skip_serializing, default)]
    pub(super) secret: u64,
    pub(super) amount: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ReadOnlyFieldRecord {
    pub(super) amount: u64,
    #[serde(skip_deserializing)]
    pub(super) number: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RenamedFields {
    #[serde(alias = "amount", alias = "zum")]
    pub(super) total: u64,
    pub(super) first_name: String,
}

/// Written for one service, and read from another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all(serialize = "camelCase", deserialize = "snake_case"))]
pub(super) struct AsymmetricRenames {
    pub(super) first_name: Option<String>,
    pub(super) last_name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SkippedField {
    pub(super) number: u64,
    #[serde(skip)]
    pub(super) hidden: u64,
}

/// A string whose validation rejects all generated values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Email(String);

impl TryFrom<String> for Email {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        if text.ends_with("@example.org") { Ok(Self(text)) } else { Err("not at example.org") }
    }
}

impl From<Email> for String {
    fn from(email: Email) -> Self {
        email.0
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Seconds {
    #[serde(with = "seconds")]
    pub(super) at: Duration,
}

mod seconds {
    use super::{Deserialize, Deserializer, Duration, Serializer};

    pub(super) fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(duration.as_secs())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        u64::deserialize(deserializer).map(Duration::from_secs)
    }
}

/// A list serialized without a length.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct UnknownLengthList {
    #[serde(serialize_with = "evens")]
    pub(super) numbers: Vec<u64>,
}

fn evens<S: Serializer>(numbers: &[u64], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(numbers.iter().filter(|number| *number % 2 == 0))
}

/// More variants than bitcode supports.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[rustfmt::skip]
pub(super) enum ManyVariants {
    V0, V1, V2, V3, V4, V5, V6, V7, V8, V9, V10, V11, V12, V13, V14, V15, V16, V17, V18, V19, V20, V21, V22, V23,
    V24, V25, V26, V27, V28, V29, V30, V31, V32, V33, V34, V35, V36, V37, V38, V39, V40, V41, V42, V43, V44, V45,
    V46, V47, V48, V49, V50, V51, V52, V53, V54, V55, V56, V57, V58, V59, V60, V61, V62, V63, V64, V65, V66, V67,
    V68, V69, V70, V71, V72, V73, V74, V75, V76, V77, V78, V79, V80, V81, V82, V83, V84, V85, V86, V87, V88, V89,
    V90, V91, V92, V93, V94, V95, V96, V97, V98, V99, V100, V101, V102, V103, V104, V105, V106, V107, V108, V109,
    V110, V111, V112, V113, V114, V115, V116, V117, V118, V119, V120, V121, V122, V123, V124, V125, V126, V127, V128,
    V129, V130, V131, V132, V133, V134, V135, V136, V137, V138, V139, V140, V141, V142, V143, V144, V145, V146, V147,
    V148, V149, V150, V151, V152, V153, V154, V155, V156, V157, V158, V159, V160, V161, V162, V163, V164, V165, V166,
    V167, V168, V169, V170, V171, V172, V173, V174, V175, V176, V177, V178, V179, V180, V181, V182, V183, V184, V185,
    V186, V187, V188, V189, V190, V191, V192, V193, V194, V195, V196, V197, V198, V199, V200, V201, V202, V203, V204,
    V205, V206, V207, V208, V209, V210, V211, V212, V213, V214, V215, V216, V217, V218, V219, V220, V221, V222, V223,
    V224, V225, V226, V227, V228, V229, V230, V231, V232, V233, V234, V235, V236, V237, V238, V239, V240, V241, V242,
    V243, V244, V245, V246, V247, V248, V249, V250, V251, V252, V253, V254, V255, V256, V257, V258, V259,
}

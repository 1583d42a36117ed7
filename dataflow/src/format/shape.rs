//! Detects whether a type deserializes from named fields or a list.

use serde::de::{DeserializeOwned, Error as _};

use crate::erased::{self, ErasedDeserializer, ErasedVisitor, Error, Item, RequestedKind};

/// A type's outermost structure, ignoring options and newtypes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TypeShape {
    /// Struct field names, including aliases.
    Fields(&'static [&'static str]),
    /// Any number of elements.
    List,
    /// Something else.
    Other,
}

pub(crate) fn shape<T: DeserializeOwned>() -> TypeShape {
    let mut asked = TypeShapeProbe(TypeShape::Other);
    // The probe supplies no value, so an error is expected.
    let _ = erased::read::<T>(&mut asked);
    asked.0
}

/// A format that records the request and then fails.
struct TypeShapeProbe(TypeShape);

impl ErasedDeserializer<'static> for TypeShapeProbe {
    fn read(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'static>) -> Result<(), Error> {
        if let RequestedKind::Option = wanted {
            return into.visit(Item::Some(self));
        }
        if let RequestedKind::NewtypeStruct(_) = wanted {
            return into.visit(Item::Newtype(self));
        }
        if let RequestedKind::Struct(_, fields) = wanted {
            self.0 = TypeShape::Fields(fields);
        } else if let RequestedKind::Seq = wanted {
            self.0 = TypeShape::List;
        }
        Err(Error::custom("only the question matters"))
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only its shape matters")]
    struct Order {
        #[serde(rename = "Item", alias = "what")]
        item: String,
        count: u32,
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only its shape matters")]
    struct OrderNewtype(Option<Order>);

    #[test]
    fn field_names_are_found_through_wrapper_types() {
        let fields = TypeShape::Fields(&["Item", "what", "count"]);
        assert_eq!((shape::<Order>(), shape::<OrderNewtype>()), (fields, fields));
        assert_eq!((shape::<Vec<String>>(), shape::<(u8, u8)>()), (TypeShape::List, TypeShape::Other));
        assert_eq!(shape::<BTreeMap<String, String>>(), TypeShape::Other);
    }
}

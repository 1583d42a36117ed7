//! What the requests of a type's deserializer show about the type, whatever its values are.
//!
//! serde names the Rust type of each field, and the type that the format is asked to build for it. If a field has more
//! room than that type, or than the number from which it is built, then it can hold more than it stores. No stored value
//! shows whether it did, so such a finding is only a doubt.

use super::type_names::{first_parameter, is_of_whole_crates, outer_name};
use crate::erased::{ErasedVisitor, Expectation, RequestedKind, TypeLayout};

/// The collections that retain every element, in its order.
const LISTS: [&str; 5] = ["::Vec", "::VecDeque", "::LinkedList", "::SmallVec", "::ArrayVec"];

/// The Rust type that will hold the value which is read next.
#[derive(Debug, Clone, Copy)]
pub(super) enum Room {
    Field(TypeLayout),
    /// An `Option` of the value.
    Optional(TypeLayout),
}

impl Room {
    /// Returns whether the room is larger than a value needs. A pointer does not count.
    fn exceeds(self, value: TypeLayout) -> bool {
        let (room, tag_bytes) = match self {
            Self::Field(room) => (room, 0),
            Self::Optional(room) => (room, if value.has_niche { 0 } else { value.align }),
        };
        room.bytes > value.bytes + tag_bytes && room.bytes != size_of::<usize>()
    }
}

#[derive(Debug, Default)]
pub(super) struct RequestFindings {
    /// Whether the type has a set, or a map whose keys the program compares. A digest covers neither.
    pub(super) may_merge: bool,
    /// The first field that may hold more than it stores, and why. The name is empty for the whole value.
    pub(super) unwritten: Option<(&'static str, &'static str)>,
}

impl RequestFindings {
    /// Notes a request for a part of `field`. `room` is `None` if serde has not told it.
    pub(super) fn see(
        &mut self,
        field: &'static str,
        wanted: RequestedKind,
        visitor: &dyn ErasedVisitor<'_>,
        room: Option<Room>,
    ) {
        let name = visitor.value_type().name;
        if matches!(wanted, RequestedKind::Seq) {
            self.may_merge |= !LISTS.iter().any(|list| outer_name(name).ends_with(list));
        } else if matches!(wanted, RequestedKind::Map) {
            self.may_merge |= !first_parameter(name).is_some_and(is_of_whole_crates);
        }
        if self.unwritten.is_none() {
            self.unwritten = unwritten_part(wanted, visitor, room).map(|reason| (field, reason));
        }
    }
}

/// Says why a value may hold more than it stores.
fn unwritten_part(wanted: RequestedKind, visitor: &dyn ErasedVisitor<'_>, room: Option<Room>) -> Option<&'static str> {
    let built = visitor.value_type();
    let has_spare_room = room.is_some_and(|room| room.exceeds(built.layout));
    if let Some(bytes) = wanted.number_bytes() {
        let is_wider = built.layout.bytes > bytes && !Expectation(visitor).to_string().ends_with("nanoseconds");
        return (is_wider || has_spare_room).then_some("is stored as one number, which drops any finer part");
    }
    if !matches!(wanted, RequestedKind::Any) {
        return has_spare_room.then_some("is stored as a smaller type, which may lack a part of it");
    }
    // serde buffers a whole value only for `untagged`. Tagged enums and flattened structs buffer their fields.
    let is_buffer = built.name.starts_with("serde") && outer_name(built.name).ends_with("::Content");
    is_buffer.then_some("is an untagged enum, which without #[serde(tag)] returns as the first variant that fits")
}

//! Tests of state redistribution and compatibility on restore.

use tidemill_storage::CheckpointStorage;

use super::*;
use crate::engine::state_shape::StateKind;

#[test]
fn operator_state_is_restored_exactly_once_at_any_parallelism() {
    let folder = tempfile::tempdir().unwrap();
    let storage = CheckpointStorage::open(&folder.path().display().to_string()).unwrap();
    let storage = storage.job("0190f3a1b2c37d4e8f00112233445566".parse().unwrap());
    let id = StateId { operator: "lines".to_owned(), name: "splits".to_owned() };
    let state = |subtask: u8| {
        let bytes = vec![subtask];
        let location = HandleByteRange { handle: 1, offset: 0, length: 1, checksum: crc32fast::hash(&bytes) };
        let types = vec!["u8".to_owned()];
        let states = vec![StateIndexEntry {
            id: id.clone(),
            types,
            shape: None,
            digest: None,
            form: ValueEncoding::Wire,
            content: StateDataLocation::Value(location),
        }];
        let index = SnapshotIndex { finished: false, states, may_lack_proof: false }.encode().unwrap();
        let state = SubtaskState(vec![StateHandle::Inline(index), StateHandle::Inline(bytes)]);
        PreviousSubtaskSnapshot { subtask: u32::from(subtask), parallelism: 3, state }
    };
    for parallelism in 1..=4u32 {
        let earlier: Vec<_> = (0..3).map(state).collect();
        let of = |subtask| {
            let restored = RestoredSnapshots::open(
                earlier.clone(),
                &storage,
                (subtask, parallelism),
                RestoreSourceKind::Savepoint,
            )
            .unwrap();
            restored.values(&id, ValueType::of::<u8>()).unwrap()
        };
        let mut owned: Vec<Bytes> = (0..parallelism).flat_map(of).map(|value| value.bytes).collect();
        owned.sort();
        assert_eq!(owned, [vec![0], vec![1], vec![2]], "among {parallelism}");
    }
}

/// Builds a snapshot with one state of this shape and these types.
fn kept(shape: Option<StateShape>, types: &[&str], form: ValueEncoding) -> PreviousSubtaskSnapshot {
    let id = StateId { operator: "totals".to_owned(), name: "state".to_owned() };
    let state = StateIndexEntry {
        id,
        types: stored_names(types),
        shape,
        digest: None,
        form,
        content: StateDataLocation::Keyed(Vec::new()),
    };
    let index = SnapshotIndex { finished: false, states: vec![state], may_lack_proof: true }.encode().unwrap();
    PreviousSubtaskSnapshot { subtask: 0, parallelism: 1, state: SubtaskState(vec![StateHandle::Inline(index)]) }
}

#[test]
fn restoring_list_state_as_another_kind_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let storage = CheckpointStorage::open(&folder.path().display().to_string()).unwrap();
    let storage = storage.job("0190f3a1b2c37d4e8f00112233445566".parse().unwrap());
    let open = |state, types: &[&str], kind| {
        let restored = RestoredSnapshots::open(vec![state], &storage, (0, 1), RestoreSourceKind::Savepoint).unwrap();
        let id = StateId { operator: "totals".to_owned(), name: "state".to_owned() };
        let wanted = StateShape::of(kind);
        let wanted = ExpectedStateType { types, shape: Some(&wanted), digest: None };
        let opened = restored.sections(&id, wanted, (&KeyGroupRange(0..1), 1), &mut |_| Ok(()));
        opened.map_err(|error| error.to_string())
    };
    for form in [ValueEncoding::Wire, ValueEncoding::Described] {
        let list = kept(Some(StateShape::of(StateKind::List)), &["list", "u8", "Sale"], form);
        assert_eq!(open(list.clone(), &["list", "u8", "Sale"], StateKind::List), Ok(()));
        assert_eq!(
            open(list, &["map", "u8", "u8", "Sale"], StateKind::Map).unwrap_err(),
            "cannot restore state \"state\" of operator \"totals\": the stored list cannot be converted to map; rename the state, or change the operator's uid"
        );
        // An earlier release's format, which has no shape.
        let value = || kept(None, &["value with time to live", "u8", "Sale"], form);
        assert_eq!(open(value(), &["value", "u8", "Sale"], StateKind::Value), Ok(()));
        assert!(open(value(), &["list", "u8", "Sale"], StateKind::List).unwrap_err().contains("converted to list"));
        assert_eq!(open(kept(None, &["u8", "Sale"], form), &["u8", "Sale"], StateKind::Reducing), Ok(()));
    }
}

/// Opens one snapshot with a value in the described form.
fn described<T: record::Data>(storage: &JobStorage, id: &StateId, value: &T) -> RestoredSnapshots {
    let (form, bytes) = ValueEncoding::Described.encode(value).unwrap();
    let location =
        HandleByteRange { handle: 1, offset: 0, length: bytes.len() as u64, checksum: crc32fast::hash(&bytes) };
    let ValueType { name, digest } = ValueType::of::<T>();
    let content = StateDataLocation::Value(location);
    let state = StateIndexEntry { id: id.clone(), types: stored_names(&[name]), shape: None, digest, form, content };
    let index = SnapshotIndex { finished: false, states: vec![state], may_lack_proof: false }.encode().unwrap();
    let handles = vec![StateHandle::Inline(index), StateHandle::Inline(bytes.into())];
    RestoredSnapshots::of_one(SubtaskState(handles), storage).unwrap()
}

#[test]
fn a_savepoint_without_names_needs_the_same_fields() {
    #[derive(Clone, serde::Serialize, serde::Deserialize)]
    struct Old {
        #[serde(rename(serialize = "written", deserialize = "read"))]
        orders: u64,
        cents: u64,
    }
    #[derive(Clone, serde::Serialize, serde::Deserialize)]
    struct New {
        cents: u64,
        #[serde(rename(serialize = "written", deserialize = "read"))]
        orders: u64,
    }
    let folder = tempfile::tempdir().unwrap();
    let storage = CheckpointStorage::open(&folder.path().display().to_string()).unwrap().folder();
    let id = StateId { operator: "totals".to_owned(), name: "state".to_owned() };
    let restored = described(&storage, &id, &Old { orders: 97, cents: 97_000 });
    assert_eq!(restored.values(&id, ValueType::of::<Old>()).unwrap().len(), 1);
    assert!(matches!(restored.values(&id, ValueType::of::<New>()), Err(Error::Structure { .. })));
}

#[test]
fn state_of_an_earlier_release_is_restored_as_unproven() {
    let folder = tempfile::tempdir().unwrap();
    let storage = CheckpointStorage::open(&folder.path().display().to_string()).unwrap().folder();
    let id = StateId { operator: "totals".to_owned(), name: "state".to_owned() };
    let types = ["u8", "u64"];
    let cases = [
        (ValueEncoding::Wire, None, true),
        (ValueEncoding::Described, Some("sum"), true),
        (ValueEncoding::Described, None, false),
    ];
    for (form, built_in, is_unproven) in cases {
        let snapshot = kept(Some(StateShape::of(StateKind::Reducing)), &types, form);
        let restored = RestoredSnapshots::open(vec![snapshot], &storage, (0, 1), RestoreSourceKind::Savepoint).unwrap();
        let shape = StateShape::of(StateKind::Reducing).computed_by(built_in);
        let wanted = ExpectedStateType::keyed::<u8, u64>(&types, &shape);
        restored.sections(&id, wanted, (&KeyGroupRange(0..1), 1), &mut |_| Ok(())).unwrap();
        assert_eq!(restored.take_unproven().contains(&id), is_unproven, "{form:?} {built_in:?}");
    }
}

//! Tests that window state from released versions stays readable.

use super::*;
use crate::engine::snapshot::ValueEncoding;

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

#[track_caller]
fn check(driver: &SingleKeyHarness, stored: [(ValueEncoding, &str); 2]) {
    for (form, hex) in stored {
        assert_eq!(form.decode::<KeyWindows<Vec<i64>>>(&bytes(hex)).unwrap(), driver.keys, "{form:?}");
    }
}

#[test]
fn windows_stored_by_the_first_release_are_read() {
    let mut panes = SingleKeyHarness::of(Assigner::sliding(60, 20, 0).unwrap(), None, 5);
    panes.add(7, 45);
    panes.add(8, 70);
    panes.watermark(60);
    check(
        &panes,
        [
            (ValueEncoding::Wire, "010206283c01010101060708064f0668063b"),
            (
                ValueEncoding::Described,
                "9281a25630980999a349363481a853657175656e63650181aa4f7074696f6e536f6d650281a6537472756374940300000181a8536571\
                 75656e63650481ad4e65777479706553747275637492040181a6537472756374940201000281ae4e65777479706556617269616e7493\
                 01000781a65374727563749400020003939201039405060601910890939202039401040506910097a4666f726da570616e6573a57374\
                 617274a8636f6e74656e7473a466697265a6666f72676574a670617373656491a550616e657395aa4b657957696e646f7773a4466f72\
                 6da84b657950616e6573a450616e65a541726d656491949292289107923c91084f683b",
            ),
        ],
    );
    let mut entries = SingleKeyHarness::of(Assigner::tumbling(60, 0).unwrap(), Some(AnyTrigger::Count(3)), 5);
    entries.add(7, 45);
    entries.add(8, 70);
    check(
        &entries,
        [
            (ValueEncoding::Wire, "020206003c063c780101010106070801010601010640000000000000000080000000000000000080"),
            (
                ValueEncoding::Described,
                "9281a25630980c9ca349363481a6537472756374940400000181a853657175656e63650181aa4f7074696f6e536f6d6503a355363481\
                 ae4e65777479706556617269616e749305010581a6537472756374940301000281a853657175656e63650781ad4e6577747970655374\
                 7275637492060181a6537472756374940202000381ae4e65777479706556617269616e749301000a81a6537472756374940003000494\
                 920101930204069408090901910b909492030493020506940107080991009aa4666f726da7656e7472696573a677696e646f77a57374\
                 617274a3656e64a8636f6e74656e7473a774726967676572a56576656e74aa70726f63657373696e67a670617373656492a7456e7472\
                 696573a5436f756e7497aa4b657957696e646f7773a4466f726daa4b6579456e7472696573a5456e747279aa54696d6557696e646f77\
                 ac547269676765725374617465a541726d65649194929392003c91070193923c7891080140d38000000000000000d380000000000000\
                 00",
            ),
        ],
    );
}

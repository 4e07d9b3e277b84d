//! Message sequences that no real client would send: individually valid messages in any order,
//! mixed with invalid ones.
//!
//! `PROPTEST_CASES=100000 cargo test -p holdfast-sql conversations` runs more cases.

use super::*;

/// Statements and fragments from which queries are built.
const WORDS: [&str; 18] = [
    "SELECT 1",
    "SHOW JOBS",
    "BACKUP INTO $1",
    "SELECT job_id FROM [SHOW JOBS] WHERE status = $1",
    "SHOW JOB $2",
    "BEGIN",
    "COMMIT",
    "ROLLBACK",
    "DEALLOCATE ALL",
    "SET statement_timeout = 5",
    "; ",
    " LIMIT -1",
    "'",
    "$$",
    "/*",
    "\u{0}",
    "ß🦀",
    " AS OF SYSTEM TIME ",
];

#[derive(Debug, Clone)]
struct Message {
    kind: u8,
    body: Vec<u8>,
}

fn text() -> impl Strategy<Value = String> {
    proptest::collection::vec(proptest::sample::select(WORDS.to_vec()), 0..4)
        .prop_map(|words| words.concat())
}

/// Generates a name that other messages may also use.
fn name() -> impl Strategy<Value = &'static str> {
    proptest::sample::select(vec!["", "a", "b"])
}

fn message() -> impl Strategy<Value = Message> {
    let of = |kind: u8, parts: Vec<&[u8]>| Message {
        kind,
        body: parts.concat(),
    };
    prop_oneof![
        text().prop_map(move |sql| of(b'Q', vec![sql.as_bytes(), b"\0"])),
        (name(), text(), 0..3_i16).prop_map(move |(name, sql, types)| {
            let types = [
                &types.to_be_bytes()[..],
                &[0, 0, 0, 25].repeat(types as usize),
            ]
            .concat();
            of(
                b'P',
                vec![name.as_bytes(), b"\0", sql.as_bytes(), b"\0", &types],
            )
        }),
        (name(), name(), text(), 0..3_i16).prop_map(move |(portal, name, value, count)| {
            let length = i32::try_from(value.len()).unwrap_or_default().to_be_bytes();
            let values = [&length[..], value.as_bytes()]
                .concat()
                .repeat(count as usize);
            let count = count.to_be_bytes();
            let parts = vec![
                portal.as_bytes(),
                b"\0",
                name.as_bytes(),
                b"\0\0\0",
                &count,
                &values,
                b"\0\0",
            ];
            of(b'B', parts)
        }),
        (name(), -1..3_i32).prop_map(move |(portal, most)| {
            of(b'E', vec![portal.as_bytes(), b"\0", &most.to_be_bytes()])
        }),
        (
            proptest::sample::select(b"DC".to_vec()),
            proptest::sample::select(b"SPx".to_vec()),
            name()
        )
            .prop_map(move |(kind, what, name)| of(kind, vec![&[what], name.as_bytes(), b"\0"])),
        proptest::sample::select(b"SHcd".to_vec()).prop_map(move |kind| of(kind, Vec::new())),
        (any::<u8>(), proptest::collection::vec(any::<u8>(), 0..30))
            .prop_map(|(kind, body)| Message { kind, body }),
    ]
}

/// Sends the messages. Returns the types of the replies and the text of the last one.
async fn converse(scene: &Scene, messages: &[Message]) -> (Vec<u8>, String) {
    let mut bytes = startup(&[("user", "ann"), ("database", "bank")], 0x0003_0000);
    // End with Sync, which recovers from any earlier error, and then Terminate.
    let last = [(b'S', Vec::new()), (b'X', Vec::new())];
    let last = last.map(|(kind, body)| Message { kind, body });
    for Message { kind, body } in messages.iter().chain(&last) {
        bytes.put_u8(*kind);
        bytes.put_i32(i32::try_from(body.len() + 4).expect("short"));
        bytes.put_slice(body);
    }
    let mut socket = scene.socket().await;
    socket.write_all(&bytes).await.expect("sent");
    let mut answers = Vec::new();
    let reading = socket.read_to_end(&mut answers);
    let read = tokio::time::timeout(Duration::from_secs(20), reading).await;
    // Unread input may abort the connection, but no reply is lost.
    let _ = read.expect("the session ends");
    let mut kinds = Vec::new();
    let mut text = String::new();
    let mut rest = answers.as_slice();
    while let [kind, a, b, c, d, ..] = rest {
        let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize + 1;
        let Some((message, after)) = rest.split_at_checked(length) else {
            break;
        };
        kinds.push(*kind);
        text = String::from_utf8_lossy(message).into_owned();
        rest = after;
    }
    (kinds, text)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn every_session_ends_with_an_answer(messages in proptest::collection::vec(message(), 0..12)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let scene = Scene::usual().await;
            let (kinds, last) = converse(&scene, &messages).await;
            let leaves = messages.iter().any(|message| message.kind == b'X');
            let is_well = kinds.last() == Some(&b'Z') || last.contains("FATAL") || leaves;
            prop_assert!(is_well, "{kinds:?} {last}");
            // Other clients are still served.
            let one = scene.client().await.simple_query("SELECT 1").await;
            prop_assert!(one.is_ok(), "{one:?}");
            Ok(())
        })?;
    }
}

//! The texts here are those of release 0.5.0. Never reword them.

use crate::{FaultKind, LogGap, LossAlarm, MovedDatabase, NoteKind, Timestamp};

const MOVE: &str = r#"a cutover has moved database "shop" to "shop on db2:5432""#;

fn moved() -> MovedDatabase {
    MovedDatabase {
        database: "shop".to_owned(),
        place: MovedDatabase::write_place("shop", "db2:5432"),
    }
}

#[test]
fn a_released_note_is_recognised_unless_it_has_a_kind() {
    let time = NoteKind::DataAsOf(Timestamp::from_millis(1000));
    let description = "about 1 GiB".to_owned();
    let left_out = format!("{MOVE}, so it is not in the backup");
    for (text, kind) in [
        ("next: protect it", Some(NoteKind::NextStep)),
        ("open: database shop can be used", Some(NoteKind::OpenEarly)),
        ("access: role app cannot log in", Some(NoteKind::Access)),
        ("member eu: access: role app", Some(NoteKind::Access)),
        ("data as of: 1970-01-01T00:00:01Z", Some(time.clone())),
        ("member eu: data as of: 1970-01-01T00:00:01Z", Some(time)),
        (
            "only a sample was tested: about 1 GiB",
            Some(NoteKind::Sample { description }),
        ),
        ("the standby was dropped", Some(NoteKind::StandbyDropped)),
        (left_out.as_str(), Some(NoteKind::MovedDatabase(moved()))),
        ("table data as of: 1970-01-01T00:00:01Z", None),
        ("the standby was promoted", None),
    ] {
        assert_eq!(NoteKind::find(None, text), kind, "{text}");
        let given = Some(NoteKind::DataAsOf(Timestamp::MAX));
        assert_eq!(NoteKind::find(given.clone(), text), given, "{text}");
    }
}

#[test]
fn a_released_error_is_recognised_unless_it_has_a_kind() {
    let server = |state: &str| {
        Some(FaultKind::Server {
            sql_state: state.to_owned(),
        })
    };
    for (message, kind) in [
        ("password authentication failed (28P01)", server("28P01")),
        ("no pg_hba.conf entry (28000) (a hint)", server("28000")),
        (
            "db:5432 cannot be reached: refused",
            Some(FaultKind::Unreachable),
        ),
        (
            "there is no finished full backup in x",
            Some(FaultKind::NoFullBackup),
        ),
        (MOVE, Some(FaultKind::MovedDatabase(moved()))),
        (&MOVE[..MOVE.len() - 1], None),
        ("it accepts no connections", None),
    ] {
        assert_eq!(FaultKind::find(None, message), kind, "{message}");
        assert_eq!(FaultKind::find(server("P0001"), message), server("P0001"));
    }
}

#[test]
fn the_stored_forms_do_not_change() {
    assert_eq!(moved().to_string(), MOVE);
    assert!(MovedDatabase::is_reason(MOVE));
    let place = MovedDatabase::read_place("on and on on db2:5432");
    assert_eq!(place, Some(("on and on", "db2:5432")));

    let pin =
        "unconfirmed loss [ab12 cd34] at 1970-01-01T00:00:01Z: any: words | also pinned: audit";
    let alarm = LossAlarm::of_pin(pin).expect("an alarm");
    assert_eq!(alarm.text, "any: words");
    assert_eq!(alarm.to_pin(), pin);

    let unreadable = LogGap::explain_unreadable("denied", Some("GRANT"));
    assert_eq!(unreadable, "it cannot be read: denied; to fix it: GRANT");
    assert!(LogGap::is_unreadable(&unreadable));
    assert_eq!(LogGap::find_remedy(&unreadable), None);
    assert_eq!(
        LogGap::find_remedy("no key; to fix it: ALTER"),
        Some("ALTER")
    );
    let gap = LogGap {
        object: "database crm".to_owned(),
        reason: "created since the last backup".to_owned(),
        until: Timestamp::default(),
    };
    assert!(gap.is_new_database());
}

#[test]
fn a_move_is_found_whatever_its_names_contain() {
    for name in ["shop", "a \"b\" to \"c\"", "two\nlines", MOVE] {
        let moved = MovedDatabase {
            database: name.to_owned(),
            place: MovedDatabase::write_place(name, "db2:5432"),
        };
        let found = FaultKind::find(None, &format!("following: {moved} (a hint)"));
        assert_eq!(found, Some(FaultKind::MovedDatabase(moved)));
    }
}

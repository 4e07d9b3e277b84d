//! Generates the statements about schedules.

use super::*;

pub(super) fn schedules() -> BoxedStrategy<Statement> {
    let full = || {
        prop_oneof![
            Just(FullCadence::Always),
            text().prop_map(FullCadence::Cron)
        ]
    };
    let command = prop_oneof![
        text().prop_map(ScheduleCommand::Label),
        uris().prop_map(ScheduleCommand::Into),
        text().prop_map(ScheduleCommand::Recurring),
        full().prop_map(ScheduleCommand::FullBackup),
        (name(), of(text())).prop_map(ScheduleCommand::Option),
        any::<bool>().prop_map(|is_full| ScheduleCommand::Execute { is_full }),
        Just(ScheduleCommand::ExecuteRestoreTest),
    ];
    prop_oneof![
        (
            (of(text()), any::<bool>()),
            targets(),
            of(name()),
            uris(),
            options_of(&options::BACKUP),
            text(),
            of(full()),
            vec((name(), of(text())), 0..3),
        )
            .prop_map(
                |(
                    (label, exists),
                    targets,
                    source,
                    collection,
                    options,
                    recurring,
                    full,
                    schedule_options,
                )| {
                    Statement::CreateSchedule(CreateSchedule {
                        if_not_exists: exists && label.is_some(),
                        label,
                        targets,
                        source,
                        collection,
                        options,
                        recurring,
                        full,
                        schedule_options,
                    })
                }
            ),
        (schedule_name(), vec(command, 1..4)).prop_map(|(name, commands)| {
            Statement::AlterSchedule(AlterSchedule { name, commands })
        }),
        query().prop_map(|schedules| Statement::ControlSchedules {
            verb: ScheduleVerb::Drop,
            schedules
        }),
        (any::<bool>(), schedule_name(), of(name()), text()).prop_map(
            |(exists, of, into, cron)| {
                Statement::CreateRestoreTest(CreateRestoreTest {
                    if_not_exists: exists,
                    schedule: of,
                    into,
                    recurring: cron,
                })
            }
        ),
        expr().prop_map(Statement::ShowSchedule),
    ]
    .boxed()
}

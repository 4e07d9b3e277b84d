//! Makes a standby the reader of a script.

use crate::script::{Address, Reader, Script, Step};

/// Checks a standby after each backup and point, and promotes it at the end.
pub(super) fn replace_checks(script: &Script, seed: u64) -> Script {
    let mut steps = Vec::new();
    let mut marks = Vec::new();
    for step in script
        .steps
        .iter()
        .take_while(|step| step.checked_mark().is_none())
    {
        steps.push(step.clone());
        if let Step::Run(_, Some(mark)) | Step::Mark(mark, Address::Point) = step {
            marks.push((steps.len(), mark.clone()));
            steps.push(Step::Check(Reader::Standby, mark.clone()));
        }
    }
    if let [.., (_, earlier), (place, last)] = marks.as_slice() {
        // The promotion may have to take the last step itself, or to go back.
        let (end, mark) = match seed % 3 {
            0 => (place + 1, last),
            1 => (*place, last),
            _ => (place + 1, earlier),
        };
        steps.truncate(end);
        steps.push(Step::Check(Reader::Promotion, mark.clone()));
    }
    script.with_steps(steps)
}

//! Matches workers' responses to outstanding requests.

use holdfast_types::WorkerId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// The open questions, by number.
#[derive(Debug)]
struct QuestionTable<A> {
    asked: u64,
    waiting: BTreeMap<u64, (WorkerId, oneshot::Sender<A>)>,
}

/// The questions that wait for an answer of type `A`. There is one per requester, and an abandoned
/// one is forgotten.
#[derive(Debug)]
pub(crate) struct Questions<A>(Mutex<QuestionTable<A>>);

impl<A> Default for Questions<A> {
    fn default() -> Self {
        Self(Mutex::new(QuestionTable {
            asked: 0,
            waiting: BTreeMap::new(),
        }))
    }
}

impl<A> Questions<A> {
    fn lock(&self) -> MutexGuard<'_, QuestionTable<A>> {
        self.0.lock()
    }

    /// Registers a new question to a worker.
    pub(crate) fn register(&self, worker: &WorkerId) -> Question<'_, A> {
        let (sender, answer) = oneshot::channel();
        let mut state = self.lock();
        state.asked += 1;
        let id = state.asked;
        state.waiting.insert(id, (worker.clone(), sender));
        drop(state);
        Question {
            questions: self,
            id,
            answer,
        }
    }

    /// Delivers a worker's answer. It is ignored if the requester is gone, or if a different worker
    /// was asked.
    pub(crate) fn answer(&self, worker: &WorkerId, id: u64, answer: A) {
        let mut state = self.lock();
        let is_asked = state
            .waiting
            .get(&id)
            .is_some_and(|(asked, _)| asked == worker);
        if !is_asked {
            return;
        }
        if let Some((_, waiting)) = state.waiting.remove(&id) {
            // The send fails only if the requester has just given up.
            let _ = waiting.send(answer);
        }
    }
}

/// An outstanding question. It is forgotten when this is dropped.
#[derive(Debug)]
pub(crate) struct Question<'a, A> {
    questions: &'a Questions<A>,
    /// The question's unique number.
    pub(crate) id: u64,
    /// The channel that receives the answer.
    pub(crate) answer: oneshot::Receiver<A>,
}

impl<A> Drop for Question<'_, A> {
    fn drop(&mut self) {
        self.questions.lock().waiting.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> WorkerId {
        WorkerId::new(text).expect("a legal id")
    }

    #[test]
    fn an_answer_reaches_who_asked_and_only_from_who_was_asked() {
        let questions = Questions::default();
        let one = id("w1");
        let other = id("w2");
        let mut first = questions.register(&one);
        let mut second = questions.register(&one);
        assert_ne!(first.id, second.id);
        questions.answer(&other, first.id, 1);
        assert!(first.answer.try_recv().is_err());
        questions.answer(&one, second.id, 2);
        questions.answer(&one, first.id, 3);
        questions.answer(&one, first.id, 4);
        assert_eq!(
            (first.answer.try_recv(), second.answer.try_recv()),
            (Ok(3), Ok(2))
        );
    }

    #[test]
    fn a_question_that_is_given_up_is_forgotten() {
        let questions = Questions::<u8>::default();
        let given_up = questions.register(&id("w")).id;
        assert!(questions.lock().waiting.is_empty());
        questions.answer(&id("w"), given_up, 1);
    }
}

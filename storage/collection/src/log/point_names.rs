//! Requests for complete points, and the names that users gave to them.
//!
//! Both are marks: objects whose keys say everything. A requester and a follower that share only
//! the collection can therefore meet.

use bytes::Bytes;
use holdfast_types::{Fault, PointName, Timestamp};
use object_store::path::Path;
use std::fmt;
use std::str::FromStr;

use super::directory;
use crate::store::CollectionStore;

/// The directory of a chain's marks.
const POINTS: &str = "points";

/// The content of every mark. Tools that copy trees drop empty objects.
const CONTENT: &[u8] = b"Holdfast reads only the name of this object.\n";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PointMark {
    Request(u64),
    Name(Timestamp, PointName),
}

impl fmt::Display for PointMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(number) => write!(f, "{number}.request"),
            Self::Name(time, name) => write!(f, "{}-{name}.name", time.as_micros()),
        }
    }
}

impl FromStr for PointMark {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let parse = || match text.rsplit_once('.')? {
            (number, "request") => Some(Self::Request(number.parse().ok()?)),
            (rest, "name") => {
                let (time, name) = rest.split_once('-')?;
                let time = Timestamp::from_micros(time.parse().ok()?);
                Some(Self::Name(time, name.parse().ok()?))
            }
            _ => None,
        };
        let mark = parse().filter(|mark| mark.to_string() == text);
        mark.ok_or_else(|| Fault::invalid("it is not the name of a mark"))
    }
}

pub(crate) fn marks_directory(full: &str) -> Path {
    directory(full).join(POINTS)
}

impl CollectionStore {
    async fn point_marks(&self, full: &str) -> Result<Vec<PointMark>, Fault> {
        let store = self.default_store();
        let listed = store.list_objects(&marks_directory(full)).await?;
        let mut marks: Vec<PointMark> = listed.into_iter().map(|(mark, _)| mark).collect();
        marks.sort();
        Ok(marks)
    }

    async fn put_point_mark(&self, full: &str, mark: &PointMark) -> Result<(), Fault> {
        let at = marks_directory(full).join(mark.to_string());
        let store = self.default_store();
        store
            .put_once(&at, vec![Bytes::from_static(CONTENT)])
            .await
            .map(drop)
    }

    /// Returns the number of the last request for a complete point in a chain, or 0.
    ///
    /// # Errors
    /// The store's error.
    pub async fn last_point_request(&self, full: &str) -> Result<u64, Fault> {
        let marks = self.point_marks(full).await?.into_iter();
        let numbers = marks.filter_map(|mark| match mark {
            PointMark::Request(number) => Some(number),
            PointMark::Name(..) => None,
        });
        Ok(numbers.max().unwrap_or(0))
    }

    /// Like [`Self::last_point_request`], given an earlier result. It lists nothing, because stores
    /// charge far more for that.
    ///
    /// # Errors
    /// The store's error.
    pub async fn last_point_request_after(&self, full: &str, mut last: u64) -> Result<u64, Fault> {
        let store = self.default_store();
        while let Some(next) = last.checked_add(1) {
            let at = marks_directory(full).join(PointMark::Request(next).to_string());
            if store.head(&at).await?.is_none() {
                break;
            }
            last = next;
        }
        Ok(last)
    }

    /// Asks a chain's followers for a complete point, and returns the request's number. Requests
    /// that share a number were all made before the first of them was stored.
    ///
    /// # Errors
    /// The store's error.
    pub async fn request_point(&self, full: &str) -> Result<u64, Fault> {
        let number = self.last_point_request(full).await?.saturating_add(1);
        let mark = PointMark::Request(number);
        self.put_point_mark(full, &mark).await.map(|()| number)
    }

    /// Gives a name to a time in a chain.
    ///
    /// # Errors
    /// The store's error.
    pub async fn name_point(
        &self,
        full: &str,
        name: &PointName,
        time: Timestamp,
    ) -> Result<(), Fault> {
        let mark = PointMark::Name(time, name.clone());
        self.put_point_mark(full, &mark).await
    }

    /// Lists the named points of a chain, oldest first. A name may have been given several times.
    ///
    /// # Errors
    /// The store's error.
    pub async fn named_points(&self, full: &str) -> Result<Vec<(PointName, Timestamp)>, Fault> {
        let marks = self.point_marks(full).await?.into_iter();
        let named = marks.filter_map(|mark| match mark {
            PointMark::Name(time, name) => Some((name, time)),
            PointMark::Request(_) => None,
        });
        Ok(named.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_has_one_spelling() {
        for text in ["7.request", "1700000000000000-v1.2-final.name"] {
            let mark: PointMark = text.parse().expect("a mark");
            assert_eq!(mark.to_string(), text);
        }
        for text in ["07.request", "7.request~", "5-.name", ".DS_Store"] {
            assert!(text.parse::<PointMark>().is_err(), "{text}");
        }
    }
}

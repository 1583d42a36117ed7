//! Window assigners: tumbling, sliding, session and global.

use std::time::Duration;

use tidemill_dataflow::engine::window::{AnyTrigger, Assigner, CustomWindows, Error};
use tidemill_dataflow::operator::window::{FixedSessionGap, NoSessionGap, SessionGap};

/// A window assigner, which decides the windows that a record belongs to.
///
/// Windows use event time unless set to [processing time](Self::in_processing_time). Durations are truncated to
/// milliseconds. Invalid durations make [`execute`](crate::Environment::execute) fail.
///
/// ```
/// use std::time::Duration;
/// use tidemill::Windows;
///
/// let hours = Windows::tumbling(Duration::from_secs(3600));
/// let hours_each_minute = Windows::sliding(Duration::from_secs(3600), Duration::from_secs(60));
/// let visits = Windows::session(Duration::from_secs(30 * 60));
/// # let _ = (hours, hours_each_minute, visits);
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Windows<W> {
    pub(super) kind: W,
    processing_time: bool,
}

/// Fixed-size windows that start at regular intervals: tumbling or sliding.
///
/// ```
/// use std::time::Duration;
/// use tidemill::Windows;
///
/// let minutes: Windows<tidemill::stream::RegularWindows> = Windows::tumbling(Duration::from_secs(60));
/// # let _ = minutes;
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RegularWindows {
    size: i64,
    slide: i64,
    sliding: bool,
    offset: i64,
}

/// Windows that end after a fixed gap without records.
///
/// ```
/// use std::time::Duration;
/// use tidemill::Windows;
///
/// let visits: Windows<tidemill::stream::SessionWindows> = Windows::session(Duration::from_secs(60));
/// # let _ = visits;
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionWindows {
    gap: i64,
}

/// Session windows whose gap is computed from each record.
///
/// ```
/// use std::time::Duration;
/// use tidemill::Windows;
/// use tidemill::stream::DynamicSessionWindows;
///
/// fn visits() -> Windows<DynamicSessionWindows<impl Fn(&u64) -> Duration>> {
///     Windows::dynamic_session(|seconds: &u64| Duration::from_secs(*seconds))
/// }
/// # let _ = visits();
/// ```
#[derive(Debug, Clone, Copy)]
pub struct DynamicSessionWindows<F> {
    gap: F,
}

/// A single window for all records of a key.
///
/// ```
/// use tidemill::Windows;
///
/// let everything: Windows<tidemill::stream::GlobalWindow> = Windows::global();
/// # let _ = everything;
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GlobalWindow;

/// A single window for all records of a key, which ends with the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WholeInput;

/// A kind of window for records of type `T`.
pub trait WindowKind<T> {
    /// The gap extractor for dynamic sessions.
    type Gap: SessionGap<T>;

    /// Returns the engine's event-time assigner.
    ///
    /// # Errors
    /// A duration is invalid.
    fn assigner(&self) -> Result<Assigner, Error>;

    /// Returns the gap extractor for dynamic sessions.
    fn into_gap(self) -> Self::Gap;

    /// Returns the trigger for a program that sets none. `None` means the assigner's default.
    fn trigger(&self) -> Option<AnyTrigger<T>> {
        None
    }

    /// Returns the function of a custom assigner.
    fn custom(&self) -> Option<CustomWindows> {
        None
    }
}

impl Windows<RegularWindows> {
    /// Creates consecutive, non-overlapping windows of length `size`, aligned to the epoch.
    ///
    /// ```
    /// # use std::time::Duration;
    /// let minutes = tidemill::Windows::tumbling(Duration::from_secs(60));
    /// # let _ = minutes;
    /// ```
    #[must_use]
    pub fn tumbling(size: Duration) -> Self {
        let size = millis(size);
        Self::of(RegularWindows { size, slide: size, sliding: false, offset: 0 })
    }

    /// Creates windows of length `size` that start every `slide`.
    ///
    /// Windows overlap if `slide` is less than `size`. If `slide` is greater, a record may belong to no window.
    ///
    /// ```
    /// # use std::time::Duration;
    /// let last_minute = tidemill::Windows::sliding(Duration::from_secs(60), Duration::from_secs(1));
    /// # let _ = last_minute;
    /// ```
    #[must_use]
    pub fn sliding(size: Duration, slide: Duration) -> Self {
        Self::of(RegularWindows { size: millis(size), slide: millis(slide), sliding: true, offset: 0 })
    }

    /// Shifts window starts later by `offset`. For example, days in UTC-8 need an offset of 8 hours.
    ///
    /// The offset must be less than the size of tumbling windows or the slide of sliding windows.
    ///
    /// ```
    /// # use std::time::Duration;
    /// let hour = Duration::from_secs(3600);
    /// let days_in_california = tidemill::Windows::tumbling(24 * hour).offset(8 * hour);
    /// # let _ = days_in_california;
    /// ```
    #[must_use]
    pub fn offset(mut self, offset: Duration) -> Self {
        self.kind.offset = millis(offset);
        self
    }
}

impl Windows<SessionWindows> {
    /// Creates session windows that end when a key has no records for `gap`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// let visits = tidemill::Windows::session(Duration::from_secs(30 * 60));
    /// # let _ = visits;
    /// ```
    #[must_use]
    pub fn session(gap: Duration) -> Self {
        Self::of(SessionWindows { gap: millis(gap) })
    }
}

impl<F> Windows<DynamicSessionWindows<F>> {
    /// Creates session windows whose gap is computed from each record. The minimum gap is 1 ms.
    ///
    /// ```
    /// # use std::time::Duration;
    /// let visits = tidemill::Windows::dynamic_session(|click: &(String, u64)| Duration::from_secs(click.1));
    /// # let _ = visits;
    /// ```
    #[must_use]
    pub fn dynamic_session<T>(gap: F) -> Self
    where
        F: Fn(&T) -> Duration,
    {
        Self::of(DynamicSessionWindows { gap })
    }
}

impl Windows<GlobalWindow> {
    /// Creates a single window for all records of a key. The window never fires without a
    /// [trigger](super::WindowedStream::trigger).
    ///
    /// ```
    /// let everything = tidemill::Windows::global();
    /// # let _ = everything;
    /// ```
    #[must_use]
    pub fn global() -> Self {
        Self::of(GlobalWindow)
    }
}

impl Windows<WholeInput> {
    /// Creates one window for each key, which fires when the input ends or the job is drained. Records need no time.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let numbers = env.generate_sequence(0..5, None).window_all(tidemill::Windows::whole_input());
    /// let top = numbers.top_by(2, |number| *number).collect();
    /// assert_eq!(env.execute("top")?.collected(&top)?, [((), vec![4, 3])]);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn whole_input() -> Self {
        Self::of(WholeInput)
    }
}

impl<T> WindowKind<T> for WholeInput {
    type Gap = NoSessionGap;

    fn assigner(&self) -> Result<Assigner, Error> {
        Ok(Assigner::global())
    }

    fn into_gap(self) -> NoSessionGap {
        NoSessionGap
    }

    fn trigger(&self) -> Option<AnyTrigger<T>> {
        Some(AnyTrigger::EventTime.purging())
    }
}

impl<W> Windows<W> {
    pub(super) fn of(kind: W) -> Self {
        Self { kind, processing_time: false }
    }

    /// Switches to processing time, so that records are assigned to windows by arrival time.
    ///
    /// All open windows fire at the end of input.
    ///
    /// ```
    /// # use std::time::Duration;
    /// let seconds = tidemill::Windows::tumbling(Duration::from_secs(1)).in_processing_time();
    /// # let _ = seconds;
    /// ```
    #[must_use]
    pub fn in_processing_time(self) -> Self {
        Self { processing_time: true, ..self }
    }

    pub(super) fn assigner<T>(&self) -> Result<Assigner, Error>
    where
        W: WindowKind<T>,
    {
        let assigner = self.kind.assigner()?;
        Ok(if self.processing_time { assigner.in_processing_time() } else { assigner })
    }
}

impl<T> WindowKind<T> for RegularWindows {
    type Gap = NoSessionGap;

    fn assigner(&self) -> Result<Assigner, Error> {
        let Self { size, slide, sliding, offset } = *self;
        if sliding { Assigner::sliding(size, slide, offset) } else { Assigner::tumbling(size, offset) }
    }

    fn into_gap(self) -> NoSessionGap {
        NoSessionGap
    }
}

impl<T> WindowKind<T> for SessionWindows {
    type Gap = FixedSessionGap;

    fn assigner(&self) -> Result<Assigner, Error> {
        Assigner::session(self.gap)
    }

    fn into_gap(self) -> FixedSessionGap {
        FixedSessionGap::default()
    }
}

impl<T> WindowKind<T> for GlobalWindow {
    type Gap = NoSessionGap;

    fn assigner(&self) -> Result<Assigner, Error> {
        Ok(Assigner::global())
    }

    fn into_gap(self) -> NoSessionGap {
        NoSessionGap
    }
}

impl<T, F: Fn(&T) -> Duration + Clone + Send + Sync + 'static> WindowKind<T> for DynamicSessionWindows<F> {
    type Gap = Self;

    fn assigner(&self) -> Result<Assigner, Error> {
        Ok(Assigner::dynamic_session())
    }

    fn into_gap(self) -> Self {
        self
    }
}

impl<T, F: Fn(&T) -> Duration + Clone + Send + Sync + 'static> SessionGap<T> for DynamicSessionWindows<F> {
    #[inline]
    fn gap(&mut self, record: &T) -> i64 {
        millis((self.gap)(record))
    }
}

/// Converts to whole milliseconds, saturating at `i64::MAX`.
pub(in crate::stream) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

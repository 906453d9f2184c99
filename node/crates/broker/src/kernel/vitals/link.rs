//! Measures the silence and the delays of one link.

use hcube_core::failpoints::{self, Failpoint};
use hcube_protocol::Pulse;

/// A pulse is late if it takes this much longer than the fastest ones. TCP repeats a packet after 200 ms.
const LATE_MS: u64 = 150;
/// The fastest time grows by this much with each pulse, to follow clocks and routes.
const DRIFT_MS: i64 = 6;
/// A link is lossy with this many separate delays in 64 pulses.
const LOSSY_DELAYS: u32 = 3;
/// After this many bytes in a beat, pulses may wait behind other frames for some beats.
const LOADED_BYTES: usize = 128 << 10;
const LOADED_BEATS: u32 = 5;
/// After this many beats without a frame, the other peer is informed.
const MISSING_BEATS: u32 = 3;
/// A pause of this many beats may cause an election. The peer then receives no leadership for a while.
const PAUSE_BEATS: u32 = 5;
const UNSTEADY_BEATS: u32 = 50;
/// Beats after the beginning of a silence. By the first one, all peers have noticed it. A client may miss some.
const ALARM_BEATS: [u32; 4] = [2, 12, 25, 50];

#[derive(Debug, Default)]
pub(super) struct LinkMeter {
    /// The feature level of the peer, while a connection is open.
    pub level: Option<u32>,
    /// The last pulse on this connection. The illness outlasts the connection.
    pub pulse: Pulse,
    pub is_silent: bool,
    /// Beats since the link became silent while it was open.
    vanished_beats: Option<u32>,
    /// Beats since the last frame.
    quiet_beats: u32,
    /// Beats for which the other peer has reported that it misses frames.
    unheard_beats: u32,
    /// The smallest difference between the arrival of a pulse and the clock of its sender.
    fastest_ms: Option<i64>,
    /// A bit for each recent pulse that was late. The newest is the lowest.
    late: u64,
    /// Received since the last beat.
    bytes: usize,
    /// These two count down.
    loaded_beats: u32,
    unsteady_beats: u32,
}

impl LinkMeter {
    pub fn connect(&mut self, level: u32) {
        self.level = Some(level);
        if !self.is_silent {
            self.quiet_beats = 0;
        }
    }

    /// The next connection may lead to another process, with another clock.
    pub fn disconnect(&mut self) {
        // Under overload, the connection can time out before enough beats have passed.
        if self.level.take().is_some() && self.quiet_beats >= PAUSE_BEATS && !self.is_silent {
            self.is_silent = true;
            self.vanished_beats = Some(0);
        }
        self.pulse = Pulse { illness: self.pulse.illness, ..Pulse::default() };
        self.fastest_ms = None;
        self.unheard_beats = 0;
    }

    /// Returns whether an open link has just become silent.
    pub fn beat(&mut self, silent_beats: u32) -> bool {
        let is_loaded = std::mem::take(&mut self.bytes) >= LOADED_BYTES;
        self.loaded_beats = if is_loaded { LOADED_BEATS } else { self.loaded_beats.saturating_sub(1) };
        self.quiet_beats = self.quiet_beats.saturating_add(1);
        self.unheard_beats = self.unheard_beats.saturating_add(self.pulse.misses_frames.into());
        self.vanished_beats = self.vanished_beats.map(|beats| beats.saturating_add(1));
        let is_paused = self.level.is_some()
            && !self.is_silent
            && self.quiet_beats.max(self.unheard_beats) >= PAUSE_BEATS;
        self.unsteady_beats = if is_paused || self.has_vanished() {
            UNSTEADY_BEATS
        } else {
            self.unsteady_beats.saturating_sub(1)
        };
        if self.is_silent
            || self.quiet_beats.max(self.unheard_beats) <= silent_beats
            || failpoints::is_enabled(Failpoint::SilenceIgnored)
        {
            return false;
        }
        self.is_silent = true;
        if self.level.is_some() {
            self.vanished_beats = Some(0);
            self.late = self.late << 1 | 1;
        }
        self.level.is_some()
    }

    /// Handles received bytes. Returns whether they end a silence.
    pub fn heard(&mut self, bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(bytes);
        self.quiet_beats = 0;
        if self.pulse.misses_frames {
            return false;
        }
        self.unheard_beats = 0;
        self.vanished_beats = None;
        std::mem::take(&mut self.is_silent)
    }

    /// The pulse may have waited for `lag_ms` in this process.
    pub fn pulse_arrived(&mut self, now_ms: u64, pulse: &Pulse, lag_ms: u64) {
        let took_ms = now_ms.wrapping_sub(pulse.sent_ms).cast_signed();
        let fastest_ms = self.fastest_ms.map_or(took_ms, |ms| ms.saturating_add(DRIFT_MS).min(took_ms));
        self.fastest_ms = Some(fastest_ms);
        if pulse.lag_ms >= self.pulse.lag_ms.saturating_add(LATE_MS) {
            // The sender notices its pause only afterwards.
            self.late &= !1;
        }
        // A frame waits for the processor more than once on its way.
        let excused_ms = lag_ms.saturating_add(pulse.lag_ms).saturating_mul(2);
        let is_late = took_ms.abs_diff(fastest_ms).saturating_sub(excused_ms) >= LATE_MS;
        let is_explained = self.loaded_beats > 0 || self.bytes >= LOADED_BYTES;
        self.late = self.late << 1 | u64::from(is_late && !is_explained);
        self.pulse = Pulse { padding: Vec::new(), ..*pulse };
    }

    /// The number of runs of late pulses. One long pause counts once.
    pub fn delays(&self) -> u32 {
        (self.late & !(self.late >> 1)).count_ones()
    }

    pub fn is_lossy(&self) -> bool {
        self.delays().max(self.pulse.delays) >= LOSSY_DELAYS
    }

    /// Whether the link is lossy, or close to it.
    pub fn is_suspected(&self) -> bool {
        self.delays().max(self.pulse.delays) >= LOSSY_DELAYS - 1
    }

    pub fn misses_frames(&self) -> bool {
        self.quiet_beats >= MISSING_BEATS
    }

    pub fn is_steady(&self) -> bool {
        self.unsteady_beats == 0
    }

    pub fn has_vanished(&self) -> bool {
        self.vanished_beats.is_some()
    }

    pub fn has_just_vanished(&self) -> bool {
        self.vanished_beats.is_some_and(|beats| beats < PAUSE_BEATS)
    }

    pub fn raises_alarm(&self) -> bool {
        self.vanished_beats.is_some_and(|beats| ALARM_BEATS.contains(&beats))
    }
}

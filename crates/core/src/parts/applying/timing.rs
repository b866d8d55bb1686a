//! Measurement of applied requests.
use super::Applying;
use crate::metrics::succeeded;
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::redact::request_text;
use crate::{ApplyResult, Error, Request};

/// Number of pending log events from which slow and failed requests are no longer logged.
const REQUEST_EVENTS_MAX: usize = 32;

impl Applying {
    /// Records an applied request. Logs it if it was slow or failed.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/apply/uber_applier.go dispatch.
    pub(crate) fn measure_apply(
        &mut self,
        cx: &mut Context,
        request: &Request,
        result: &Result<ApplyResult, Error>,
    ) {
        let before_ns = std::mem::replace(&mut self.timer_ns, (cx.settings.stopwatch.now_ns)());
        let took_ns = self.timer_ns.saturating_sub(before_ns);
        cx.status.metrics().record_applied(request, result, took_ns);
        let is_slow = took_ns > cx.settings.stopwatch.slow_apply_ns;
        if is_slow {
            cx.status.metrics().slow_applies.add(1);
        }
        // Only slow or failed requests are logged, and only while few log events are pending.
        if (!is_slow && succeeded(result)) || cx.output.notices.len() >= REQUEST_EVENTS_MAX {
            return;
        }
        let error = result.as_ref().err().map(ToString::to_string);
        let request = request_text(request);
        cx.log(if is_slow {
            LogEvent::SlowApply {
                took_ns,
                expected_ns: cx.settings.stopwatch.slow_apply_ns,
                request,
                error,
            }
        } else {
            LogEvent::FailedApply {
                took_ns,
                request,
                error: error.unwrap_or_default(),
            }
        });
    }
}

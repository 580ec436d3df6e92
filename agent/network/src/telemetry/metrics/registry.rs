//! Registers the samples of one scrape.

use log::warn;
use prometheus::{CounterVec, GaugeVec, Opts, Registry, TextEncoder};

/// The labels of a sample.
pub(super) type Labels = Vec<(&'static str, String)>;

/// One scrape. Names get the prefix `pgaa_`.
#[derive(Default)]
pub(super) struct Scrape(Registry);

impl Scrape {
    pub(super) fn metric(&mut self, name: &str, help: &str, samples: &[(Labels, f64)]) {
        let Some((first, _)) = samples.first() else {
            return;
        };
        let names: Vec<&str> = first.iter().map(|(name, _)| *name).collect();
        let options = Opts::new(format!("pgaa_{name}"), help);
        let registered = GaugeVec::new(options, &names).and_then(|family| {
            for (labels, value) in samples {
                let values: Vec<&str> = labels.iter().map(|(_, value)| value.as_str()).collect();
                family.get_metric_with_label_values(&values)?.set(*value);
            }
            self.0.register(Box::new(family))
        });
        log_failure(name, registered);
    }

    pub(super) fn plain(&mut self, name: &str, help: &str, value: f64) {
        self.metric(name, help, &[(Labels::new(), value)]);
    }

    /// `name` is without `_total`.
    pub(super) fn counter(&mut self, name: &str, help: &str, value: f64) {
        let registered = CounterVec::new(Opts::new(format!("pgaa_{name}_total"), help), &[])
            .and_then(|family| {
                family
                    .get_metric_with_label_values::<&str>(&[])?
                    .inc_by(value);
                self.0.register(Box::new(family))
            });
        log_failure(name, registered);
    }

    pub(super) fn into_text(self) -> String {
        let mut text = String::new();
        log_failure(
            "all",
            TextEncoder::new().encode_utf8(&self.0.gather(), &mut text),
        );
        text
    }
}

fn log_failure(name: &str, result: prometheus::Result<()>) {
    if let Err(error) = result {
        warn!("metrics are missing ({name}), please report this: {error}");
    }
}

pub(super) fn to_labels(pairs: &[(&'static str, &str)]) -> Labels {
    pairs
        .iter()
        .map(|(name, value)| (*name, (*value).to_owned()))
        .collect()
}

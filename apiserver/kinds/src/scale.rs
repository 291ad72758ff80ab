//! The table printer for the `autoscaling/v1` Scale subresource.

use kuorum_schema::api::autoscaling_v1::Scale;

use crate::table::{self, AGE, Column, NAME, TablePrinter};

const SPEC: &str = "io.k8s.api.autoscaling.v1.ScaleSpec";
const STATUS: &str = "io.k8s.api.autoscaling.v1.ScaleStatus";

pub const TABLE: TablePrinter = TablePrinter::new(
    &[
        Column { format: "", ..NAME },
        table::field("Desired", "integer", SPEC, "replicas"),
        table::field("Available", "integer", STATUS, "replicas"),
        AGE,
    ],
    |scale, now| {
        let scale = Scale::of(scale);
        vec![
            table::name(scale),
            scale.spec().replicas().into(),
            scale.status().replicas().into(),
            table::age(scale, now),
        ]
    },
);

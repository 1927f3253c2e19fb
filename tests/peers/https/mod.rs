//! Tests of encrypted DNS, HTTPDNS and Content Steering.

mod encrypted;

# Manages a record in a dynamic zone with Terraform or OpenTofu. See docs/dynamic-updates.md.
#
# Set the TF_VAR_tsig_secret environment variable to the TSIG key's secret. The provider does not sign an update when it
# retries, so steerdns rejects the retry. To avoid retries, keep the `transport` and `timeout` settings.

terraform {
  required_providers {
    dns = { source = "hashicorp/dns" }
  }
}

variable "tsig_secret" {
  type      = string
  sensitive = true
}

provider "dns" {
  update {
    server        = "192.0.2.53"
    port          = 53
    transport     = "tcp"
    timeout       = "30s"
    key_name      = "ci.example.com."
    key_algorithm = "hmac-sha256"
    key_secret    = var.tsig_secret
  }
}

resource "dns_a_record_set" "db" {
  zone      = "k8s.example.com."
  name      = "db"
  addresses = ["192.0.2.10"]
  ttl       = 300
}

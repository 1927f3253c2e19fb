terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "zone_id" {}
variable "regions" {
  default = { "eu-central-1" = "192.0.2.1", "us-east-1" = "192.0.2.2" }
}

resource "aws_route53_health_check" "edge" {
  for_each   = var.regions
  type       = "TCP"
  ip_address = each.value
  port       = each.key == "us-east-1" ? 1936 : 1935
}
resource "aws_route53_record" "play" {
  for_each        = var.regions
  zone_id         = var.zone_id
  name            = "play"
  type            = "A"
  ttl             = 30
  records         = [each.value]
  set_identifier  = each.key
  health_check_id = aws_route53_health_check.edge[each.key].id
  latency_routing_policy { region = each.key }
}

output "play" {
  value = aws_route53_record.play["us-east-1"].fqdn
}

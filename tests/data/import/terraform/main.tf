# plan.json is what OpenTofu 1.11 makes of this, with the providers aws 6.46 and cloudflare 2.8:
# tofu init && tofu plan -out plan && tofu show -json plan >plan.json

terraform {
  required_providers {
    aws        = { source = "registry.terraform.io/hashicorp/aws" }
    cloudflare = { source = "registry.terraform.io/cloudflare/cloudflare" }
  }
}

# A plan of new resources asks no provider's API, so these accounts need not exist.
provider "aws" {
  region                      = "us-east-1"
  access_key                  = "none"
  secret_key                  = "none"
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  skip_metadata_api_check     = true
}
provider "cloudflare" {
  api_token = "0000000000000000000000000000000000000000"
}

resource "aws_route53_zone" "main" {
  name = "example.com"
}
resource "aws_route53_zone" "inner" {
  name = "example.com"
  vpc { vpc_id = "vpc-1" }
}
resource "aws_route53_record" "inner" {
  zone_id = aws_route53_zone.inner.zone_id
  name    = "db"
  type    = "A"
  ttl     = 60
  records = ["10.0.0.1"]
}
module "edge" {
  source  = "./edge"
  zone_id = aws_route53_zone.main.zone_id
}
resource "aws_route53_record" "www" {
  zone_id = aws_route53_zone.main.zone_id
  name    = "www.example.com"
  type    = "A"
  alias {
    name                   = module.edge.play
    zone_id                = aws_route53_zone.main.zone_id
    evaluate_target_health = true
  }
}
resource "aws_eip" "new" {}
resource "aws_route53_record" "new" {
  zone_id = aws_route53_zone.main.zone_id
  name    = "new"
  type    = "A"
  ttl     = 60
  records = [aws_eip.new.public_ip]
}
resource "aws_route53_record" "spf" {
  zone_id = aws_route53_zone.main.zone_id
  name    = ""
  type    = "TXT"
  ttl     = 300
  records = ["v=spf1 -all", "one\"\"two"]
}

resource "cloudflare_zone" "main" {
  zone = "example.net"
}
resource "cloudflare_load_balancer_monitor" "edge" {
  path           = "/health"
  expected_codes = "2xx"
}
resource "cloudflare_load_balancer_pool" "us" {
  name    = "us"
  monitor = cloudflare_load_balancer_monitor.edge.id
  origins {
    name    = "us-1"
    address = "203.0.113.1"
  }
}
resource "cloudflare_load_balancer_pool" "eu" {
  name    = "eu"
  monitor = cloudflare_load_balancer_monitor.edge.id
  origins {
    name    = "eu-1"
    address = "203.0.113.2"
  }
}
resource "cloudflare_load_balancer" "play" {
  zone_id          = cloudflare_zone.main.id
  name             = "play.example.net"
  steering_policy  = "geo"
  default_pool_ids = [cloudflare_load_balancer_pool.us.id, cloudflare_load_balancer_pool.eu.id]
  fallback_pool_id = cloudflare_load_balancer_pool.us.id
  region_pools {
    region   = "WEU"
    pool_ids = [cloudflare_load_balancer_pool.eu.id, cloudflare_load_balancer_pool.us.id]
  }
}

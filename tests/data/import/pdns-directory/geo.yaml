domains:
- domain: example.com
  ttl: 30
  records:
    example.com:
      - soa: ns1.example.net hostmaster.example.net 1 7200 3600 1209600 60
      - ns: ns1.example.net
    eu.www.example.com:
      - a: 192.0.2.1
    as.www.example.com:
      - cname: { content: asia.example.net, ttl: 10 }
    default.example.com:
      - a: 192.0.2.2
  services:
    www.example.com: ['%cn.www.example.com', 'default.example.com']

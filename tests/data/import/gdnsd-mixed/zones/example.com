$TTL 60
@    SOA  ns1 hostmaster 1 1h 1h 1w 60
@    NS   ns1
ns1  A    192.0.2.53
a    DYNA geoip!a
b    DYNC geoip!b
c    DYNA geoip!c
d    DYNC geoip!d

package config

import (
	"strings"
	"testing"
)

func TestCheckKafka(t *testing.T) {
	peers := func(addrs ...string) (list []Peer) {
		for _, addr := range addrs {
			list = append(list, Peer{KafkaAddr: addr})
		}
		return list
	}
	for _, tc := range []struct {
		listen, addr string
		peers        []Peer
		want         string
	}{
		{Off, "", peers("", "", ""), ""},
		{Auto, "", nil, ""},
		{"127.0.0.1:9092", "broker.example:19092", nil, ""},
		{"127.0.0.1:9092", "", peers("a:1", "b:1", "c:1"), ""},
		{"9092", "", nil, "use host:port"},
		{"0.0.0.0:9092", "", nil, "anybody could use the broker"},
		{"127.0.0.1:7190", "", nil, "use two ports"},
		{"127.0.0.1:9092", "0.0.0.0:9092", nil, "wildcard"},
		{"127.0.0.1:9092", "a:1", peers("a:1", "b:1", "c:1"), "its own kafka_addr"},
		{"127.0.0.1:9092", "", peers("a:1", "", "c:1"), "peers[1].kafka_addr is missing"},
		{"127.0.0.1:9092", "", peers("a:1", "b:1", "a:1"), "must be unique"},
		{Auto, "", peers("a:1", "b:1", "c:1"), "standalone"},
	} {
		c := Default()
		c.ListenKafka, c.KafkaAddr, c.Peers = tc.listen, tc.addr, tc.peers
		if errs := c.checkKafka(); (tc.want == "" && len(errs) > 0) || (tc.want != "" && (len(errs) != 1 || !strings.Contains(errs[0].Error(), tc.want))) {
			t.Errorf("%+v: %v", tc, errs)
		}
	}
}

func TestCheckKafka_SendfileNeedsTheGeneralSetting(t *testing.T) {
	c := Default()
	c.ListenKafka, c.KafkaSendfile = Auto, True
	for _, c.Sendfile = range []bool{true, false} {
		if errs := c.checkKafka(); (len(errs) == 0) != c.Sendfile {
			t.Errorf("with sendfile %v: %v", c.Sendfile, errs)
		}
	}
}

func TestCheckKafka_TheExternalPortHasTheSameRules(t *testing.T) {
	for _, tc := range []struct {
		internal, external string
		peers              []Peer
		want               string
	}{
		{Off, "127.0.0.1:9094", nil, "listen_kafka is off"},
		{Auto, "127.0.0.1:9094", nil, "listen_kafka is auto"},
		{AutoKafkaAddr, ":9094", nil, "no tokens are configured"},
		{AutoKafkaAddr, AutoKafkaAddr, nil, "use two ports"},
		{AutoKafkaAddr, "127.0.0.1:9094", []Peer{{KafkaAddr: "a:1"}}, "peers[0].kafka_external_addr is missing"},
	} {
		c := Default()
		c.ListenKafka, c.ListenKafkaExternal, c.Peers = tc.internal, tc.external, tc.peers
		if errs := c.checkKafka(); len(errs) != 1 || !strings.Contains(errs[0].Error(), tc.want) {
			t.Errorf("%+v: got %v", tc, errs)
		}
	}
}

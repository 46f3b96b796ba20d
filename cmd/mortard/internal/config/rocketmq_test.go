package config

import (
	"strings"
	"testing"
)

func TestCheckRocketMQ(t *testing.T) {
	for _, tc := range []struct {
		listen string
		nodes  int
		want   string
	}{
		{Off, 3, ""},
		{Auto, 0, ""},
		{"127.0.0.1:8081", 3, ""},
		{Auto, 3, "standalone"},
		{"8081", 0, "use host:port"},
		{"0.0.0.0:8081", 0, "anybody could use the broker"},
		{"127.0.0.1:7190", 0, "use two ports"},
		{"127.0.0.1:9092", 0, "listen_kafka"},
	} {
		c := Default()
		c.ListenRocketMQ, c.ListenKafka, c.Peers = tc.listen, AutoKafkaAddr, make([]Peer, tc.nodes)
		errs := c.checkRocketMQ()
		if len(errs) != min(len(tc.want), 1) || (len(errs) == 1 && !strings.Contains(errs[0].Error(), tc.want)) {
			t.Errorf("%+v: %v", tc, errs)
		}
	}
}

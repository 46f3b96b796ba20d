package rocketmq

import (
	"encoding/json"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestMembers_AreNamedByTheirClientID(t *testing.T) {
	b := start(t, nil)
	c := native(t, b.Addrs(), "", "jobs")
	p := dial(t, b.addr, "")
	p.send("job")
	p.expect("job", 1)
	text, err := c.ShareStats(t.Context(), protocol.Stats{Topic: "jobs"})
	check(t, err)
	var report stat.Report
	check(t, json.Unmarshal(text, &report))
	sent, _ := metadata.FromOutgoingContext(p.ctx)
	if g := report.Groups; len(g) != 1 || len(g[0].Members) != 1 || g[0].Members[0].Client != sent["x-mq-client-id"][0] {
		t.Errorf("got %s, want a member named %s", text, sent["x-mq-client-id"])
	}
}

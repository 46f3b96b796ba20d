package rocketmq

import (
	"path/filepath"
	"testing"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
)

func TestDeadLetters_WaitForAUserWhoMayConsumeTheirSourceTopic(t *testing.T) {
	b := start(t, map[string]any{"auth_file": writeAuthFile(t, filepath.Join(t.TempDir(), "auth.json"), map[string]grants{
		"root":    users["root"],
		"orders":  {"consume": {"orders", "$dlq.workers"}, "groups": {"auditors"}},
		"payroll": {"consume": {"payroll", "$dlq.workers"}, "groups": {"auditors"}},
	})})
	native(t, b.Addrs(), "root", "orders", "payroll")
	for _, topic := range []string{"payroll", "orders"} {
		p := dial(t, b.addr, "root").on(topic, "workers")
		p.send(topic)
		want(t, p.forward(p.expect(topic, 1)), pb.Code_OK)
	}
	for _, user := range []string{"orders", "payroll"} {
		letters := dial(t, b.addr, user).on("%DLQ%workers", "auditors")
		want(t, letters.ack(letters.expect(user, 1)), pb.Code_OK)
		letters.expectNothing()
	}
}

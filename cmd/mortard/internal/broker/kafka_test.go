package broker

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestRun_KafkaListenerFollowsItsSettings(t *testing.T) {
	d := startDaemon(t, t.TempDir(), "--listen-kafka", "127.0.0.1:0", "--kafka-addr", "broker.example:19092", "--kafka-auto-create",
		"--node-id", "5", "--partition-default-count", "2")
	defer d.end(t)
	conn, err := net.Dial("tcp", d.ready.Kafka)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() }) // after the broker, which must not wait for it
	var resp kmsg.MetadataResponse
	await.Until(t, "the topic exists", func() error {
		req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("t")}}}
		body := make([]byte, binary.BigEndian.Uint32(exchange(t, conn, new(kmsg.RequestFormatter).AppendRequest(nil, req, 1), 4)))
		if _, err := io.ReadFull(conn, body); err != nil || resp.ReadFrom(body[4:]) != nil {
			t.Fatalf("reading the response: %v", err)
		}
		if len(resp.Topics) == 0 || resp.Topics[0].ErrorCode != 0 {
			return fmt.Errorf("topics %+v", resp.Topics)
		}
		return nil
	})
	if b, parts := resp.Brokers[0], resp.Topics[0].Partitions; b.NodeID != 5 || b.Host != "broker.example" || b.Port != 19092 || len(parts) != 2 || parts[0].Leader != 5 {
		t.Errorf("%+v", resp)
	}
	if !strings.Contains(fetch(t, d, "/metrics"), "mortarmq_kafka_connections 1\n") {
		t.Error("the metrics do not count the connection")
	}
}

func TestRun_AutoGoesOnWithoutATakenKafkaPort(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	defer func(addr string) { autoKafkaAddr = addr }(autoKafkaAddr)
	autoKafkaAddr = taken.Addr().String()
	d := startDaemon(t, t.TempDir(), "--listen-kafka", config.Auto)
	defer d.end(t)
	if d.ready.Kafka != "" || !strings.Contains(d.stderr.String(), "kafka.port_taken") {
		t.Errorf("the Kafka address is %q, and the log says %s", d.ready.Kafka, d.stderr.String())
	}
}

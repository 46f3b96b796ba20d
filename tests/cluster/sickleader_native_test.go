package cluster

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// With a follower down, the publish needs the hung disk, and no other node can take over.
func TestHungLeader_ANativePublishFailsWithoutASecondDisk(t *testing.T) {
	s := startSickLeader(t, shortLease(site.Config{}))
	absent := others(s.leader)[0]
	s.Kill(absent)
	conn, err := harness.Dial(s.Node(s.leader).ClientAddr, "")
	harness.Check(t, err)
	defer conn.Close()
	harness.Check(t, s.disk.Hang())
	began := time.Now()
	_, err = conn.Publish(&protocol.Pub{TopicID: s.topic, ProducerID: 1, ProducerSeq: 1, Value: []byte("m")})
	t.Logf("the publish ended after %v: %v", time.Since(began), err)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("it waited for the hung disk")
	}
	if err == nil {
		t.Fatal("it was confirmed with one flush")
	}
	s.Launch(absent)
	s.Leader(others(s.leader)...)
	harness.Check(t, s.disk.Heal())
	s.AwaitHealthy() // the old leader survives its late response
}

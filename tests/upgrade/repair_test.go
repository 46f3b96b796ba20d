package upgrade

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// A repairScene is a stopped cluster whose topic orders has one partition of numbered messages.
type repairScene struct {
	*deployment
	messages int
}

func repairValue(n int) string { return fmt.Sprintf("message-%06d-%s", n, strings.Repeat("x", 1000)) }

func newRepairScene(t *testing.T, v *version, messages int) repairScene {
	s := repairScene{v.deploy(t, threeNodes, v), messages}
	s.cli(v, "topics create orders --partitions 1").output(t)
	var lines strings.Builder
	for n := range messages {
		lines.WriteString(repairValue(n+1) + "\n")
	}
	s.cli(v, "pub orders < "+lines.String()).output(t)
	for i := range s.Nodes {
		s.awaitStored(i, "orders", uint64(messages))
	}
	s.stopAll()
	return s
}

// files returns what matches a pattern in the directory of orders.
func (s repairScene) files(node int, pattern string) (paths []string) {
	for _, shard := range []string{".", "shard-*"} {
		found, err := filepath.Glob(filepath.Join(s.Nodes[node].DataDir, shard, "topics", "1", pattern))
		check(s.t, err)
		paths = append(paths, found...)
	}
	return paths
}

// invert damages a byte of message n on the nodes, or undoes that.
func (s repairScene) invert(n int, nodes ...int) {
	for _, node := range nodes {
		found := false
		for _, path := range s.files(node, "0/*.mqs") {
			b, err := os.ReadFile(path)
			check(s.t, err)
			if at := bytes.Index(b, []byte(repairValue(n)[:15])); at >= 0 {
				b[at+100], found = ^b[at+100], true
				check(s.t, os.WriteFile(path, b, 0o600))
			}
		}
		if !found {
			s.t.Fatalf("node %d has no message %d", node, n)
		}
	}
}

// beginRepair starts the cluster with only node 2 knowing of its damage, and waits until a source meets its own.
func (s repairScene) beginRepair(receiver, sources *version) {
	report := filepath.Join(s.files(2, "0")[0], "quarantine-1.json")
	check(s.t, os.WriteFile(report, []byte(`{"cause":"a scrub","end_known":true}`), 0o600))
	s.launch(0, sources)
	s.launch(1, sources)
	s.AwaitHealthy(0, 1)
	s.launch(2, receiver)
	await.Equal(s.t, "a source finds its damage", true, func() bool {
		return len(s.files(0, "0/quarantine-*"))+len(s.files(1, "0/quarantine-*")) > 0
	})
}

// salvage follows docs/reference/recovery.md, and must find every message.
func (s repairScene) salvage() {
	s.killAll()
	found := map[int]bool{}
	for node := range s.Nodes {
		args := append([]string{"dump", "--json", "--max-value", "-1"}, s.files(node, "")...)
		for line := range strings.Lines(execute(s.t, nil, "", current.mortarmq, args...).stdout) {
			var r struct {
				Type, Value string
				Sequence    int
			}
			check(s.t, json.Unmarshal([]byte(line), &r))
			if r.Type == "record" && r.Value == repairValue(r.Sequence) {
				found[r.Sequence] = true
			}
		}
	}
	if len(found) != s.messages {
		s.t.Fatalf("%d of %d messages can be salvaged", len(found), s.messages)
	}
}

// readAll reads the topic without a group.
func (s repairScene) readAll() {
	out := s.cli(current, "sub orders --exit-empty").output(s.t)
	if n := strings.Count(out, "message-"); n != s.messages {
		s.t.Fatalf("%d of %d messages were read", n, s.messages)
	}
}

func forRepairs(t *testing.T, test func(s repairScene)) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		s := newRepairScene(t, release, 4000)
		s.invert(1500, 2)
		s.invert(3500, 0, 1)
		test(s)
	})
}

func TestRepair_IsSalvageableWhenStuckAndSurvivesARollback(t *testing.T) {
	forRepairs(t, func(s repairScene) {
		for _, index := range s.files(2, "0/*.mqi") {
			check(s.t, os.Remove(index)) // without block checksums, the node cannot use its own copy
		}
		s.beginRepair(current, s.release)
		await.Equal(s.t, "the partition is reset", 0, func() int { return len(s.files(2, "0/quarantine-*")) })
		s.cli(current, "topics create others").output(s.t)
		s.cli(current, "pub others works").output(s.t)
		s.salvage()

		s.invert(3500, 0, 1)
		for _, report := range append(s.files(0, "0/quarantine-*"), s.files(1, "0/quarantine-*")...) {
			check(s.t, os.Remove(report))
		}
		s.startAll(s.release)
		s.awaitStored(2, "orders", 4000)
		s.restart(2, current)
		await.Equal(s.t, "the kept files go", 0, func() int { return len(s.files(2, "kept-*")) })
	})
}

func TestRepair_CompletesFromDamagedNodesOfTheRelease(t *testing.T) {
	forRepairs(t, func(s repairScene) {
		s.beginRepair(current, s.release)
		s.AwaitHealthy(2)
		await.Equal(s.t, "every message is served", s.messages, func() int { // damaged nodes of the release refuse
			return strings.Count(s.cli(current, "sub orders --exit-empty").stdout, "message-")
		})
	})
}

func TestRepair_EveryClientContinuesAtAnIntactNode(t *testing.T) {
	t.Parallel()
	current.needPrograms(t)
	// served repeats a request for as long as the response tells a client to.
	served := func(s repairScene, line string) {
		await.Until(s.t, line, func() error {
			status, body := s.callAPI(line)
			err := fmt.Errorf("status %d: %.200s", status, body)
			switch {
			case strings.Contains(body, repairValue(1)):
				return nil
			case status == http.StatusOK || status == http.StatusServiceUnavailable:
				return err
			}
			return await.Permanent(err)
		})
	}
	for name, read := range map[string]func(s repairScene){
		"native reader": repairScene.readAll,
		"HTTP read":     func(s repairScene) { served(s, "GET /topics/orders/partitions/0/messages?from=1") },
		"HTTP receive":  func(s repairScene) { served(s, "POST /topics/orders/groups/g/receive?wait_ms=10000") },
		"Kafka": func(s repairScene) {
			if !bytes.Contains(fetchKafka(s.deployment, "orders", 0, 0).RecordBatches, []byte(repairValue(1))) {
				s.t.Error("the fetch lacks the first message")
			}
		},
		"RocketMQ": func(s repairScene) {
			c := &rocketClient{deployment: s.deployment, seen: surface{}}
			c.run("read", []rocketCall{rocketReceive("OK", "TAG")})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRepairScene(t, current, 10)
			s.startAll(current)
			damaged := s.leader()
			_, before, _ := s.Node(damaged).Health()
			s.invert(1, damaged)
			s.repairing = true
			read(s)
			if _, after, _ := s.Node(damaged).Health(); after == before && harness.Leads(true, after) {
				t.Errorf("the read has not met the damage: the node is still %q", after)
			}
		})
	}
}

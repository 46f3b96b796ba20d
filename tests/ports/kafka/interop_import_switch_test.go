//go:build interop

package kafka

import (
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// The page's dry runs, and the flag that shortens a switch.
const (
	finishDryRun = "finish --dry-run"
	revertDryRun = "revert --dry-run"
	noWatch      = "--watch 0s "
)

// importPair is a move whose source is a second MortarMQ. The commands reach both sides through relays.
type importPair struct {
	*importPage
	source, mortar     *importSide
	target             *broker
	toSource, toMortar *relay
}

func startImportPair(t *testing.T) *importPair {
	t.Parallel()
	p := &importPair{source: newImportSide(t, startBroker(t, nil).addr), target: startBroker(t, nil)}
	p.mortar = newImportSide(t, p.target.addr)
	p.toSource, p.toMortar = startRelay(t, p.source.addr, originalProtocol), startRelay(t, p.mortar.addr, protocolV2)
	p.importPage = newImportPage(t, p.toSource.addrs, p.toMortar.addrs)
	return p
}

// fill creates a topic with the messages k0, k1 and so on. configs has names and values in turn.
func (s *importSide) fill(topic string, n int, configs ...string) {
	set := map[string]*string{}
	for pair := range slices.Chunk(configs, 2) {
		set[pair[0]] = &pair[1]
	}
	s.create(topic, set)
	s.add(topic, "k", n)
}

func (s *importSide) add(topic, prefix string, n int) {
	c := s.client()
	defer c.Close()
	s.publish(c, topic, prefix, n, 10)
}

// abort leaves n offsets unused.
func (s *importSide) abort(topic string, n int) {
	c := s.client(kgo.TransactionalID("aborting"))
	defer c.Close()
	check(s.t, c.BeginTransaction())
	s.publish(c, topic, "aborted", n, 10)
	check(s.t, c.EndTransaction(s.ctx, kgo.TryAbort))
	s.awaitStable(topic)
}

func (s *importSide) awaitStable(topics ...string) {
	await.Until(s.t, "no transaction is open", func() error {
		stable, stableErr := s.admin.ListCommittedOffsets(s.ctx, topics...)
		ends, err := s.admin.ListEndOffsets(s.ctx, topics...)
		ends.Each(func(end kadm.ListedOffset) {
			if stable[end.Topic][end.Partition].Offset != end.Offset {
				err = fmt.Errorf("%s has one", end.Topic)
			}
		})
		return errors.Join(stableErr, err)
	})
}

func (s *importSide) request(req kmsg.Request) kmsg.Response {
	s.t.Helper()
	c := s.client()
	defer c.Close()
	resp, err := c.Request(s.ctx, req)
	check(s.t, err)
	return resp
}

func (s *importSide) setStartOffset(group, topic string, offset int64) {
	s.t.Helper()
	at := []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: offset}}
	resp := s.request(&kmsg.AlterShareGroupOffsetsRequest{
		GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: topic, Partitions: at}},
	})
	check(s.t, kerr.ErrorForCode(resp.(*kmsg.AlterShareGroupOffsetsResponse).ErrorCode))
}

func (s *importSide) wantStartOffset(group, topic string, want int64) {
	s.t.Helper()
	asked := []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: topic, Partitions: []int32{0}}}
	await.Equal(s.t, "the start offset of "+group+" in "+topic, want, func() int64 {
		resp := s.request(&kmsg.DescribeShareGroupOffsetsRequest{
			Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group, Topics: asked}},
		})
		return resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics[0].Partitions[0].StartOffset
	})
}

func (s *importSide) wantPositions(topic string, want map[string]int64) {
	s.t.Helper()
	for group, offset := range want {
		got, err := s.admin.FetchOffsets(s.ctx, group)
		check(s.t, err)
		if at := got[topic][0].At; at != offset {
			s.t.Errorf("group %s is at %d in %s, want %d", group, at, topic, offset)
		}
	}
}

func (s *importSide) wantEnd(topic string, want int64) {
	s.t.Helper()
	await.Equal(s.t, "the end of "+topic, want, func() int64 {
		ends, _ := s.admin.ListEndOffsets(s.ctx, topic) // the topic may not exist yet
		return ends[topic][0].Offset
	})
}

const (
	ofTopic = kmsg.ConfigResourceTypeTopic
	ofGroup = kmsg.ConfigResourceTypeGroupConfig
)

func (s *importSide) configure(kind kmsg.ConfigResourceType, name, key, value string) {
	s.t.Helper()
	req := groupConfig(key, value)
	req.Resources[0].ResourceType, req.Resources[0].ResourceName = kind, name
	check(s.t, kerr.ErrorForCode(s.request(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode))
	s.wantConfig(kind, name, key, value)
}

func (s *importSide) wantConfig(kind kmsg.ConfigResourceType, name, key, want string) {
	s.t.Helper()
	asked := []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name, ConfigNames: []string{key}}}
	await.Equal(s.t, key+" of "+name, want, func() (value string) {
		resp := s.request(&kmsg.DescribeConfigsRequest{Resources: asked}).(*kmsg.DescribeConfigsResponse)
		for _, e := range resp.Resources[0].Configs {
			value = *e.Value
		}
		return value
	})
}

func (p *importPair) wantState(topic, state string) {
	p.t.Helper()
	if out := p.target.cli("topics", "describe", topic, "--json"); !strings.Contains(out, strconv.Quote(state)) {
		p.t.Fatalf("%s is not %s: %s", topic, state, out)
	}
}

func wantAbsent(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(out, text) {
			t.Errorf("the output has %q:\n%s", text, out)
		}
	}
}

func TestInteropImport_KeepsPositionsThatWereCommittedOnTheDestination(t *testing.T) {
	p := startImportPair(t)
	p.source.fill("t", 100)
	for _, group := range []string{"early", "rewound", "stayed", "both"} {
		p.source.commit(group, "t", 10)
	}
	wantAbsent(t, p.expect(0, copyBlock, "--once"), "warning")
	var withoutEpoch kadm.Offsets
	withoutEpoch.AddOffset("t", 0, 100, -1)
	p.source.commit("early", "t", 11)
	// The consumer commits after the importer has decided to.
	p.toMortar.admit.Store(new(func(key kmsg.Key) bool {
		return key != kmsg.OffsetCommit || p.mortar.admin.CommitAllOffsets(p.ctx, "early", withoutEpoch) == nil
	}))
	p.expect(0, copyBlock, "--once")
	p.toMortar.admit.Store(nil)
	p.source.commit("rewound", "t", 5)
	p.expect(0, copyBlock, "--once", `group "early" has been used on both sides`)
	p.expect(0, "verify", "", "no differences")
	p.expect(0, "finish", noWatch, "t/0: offset 100 instead of 11")
	p.mortar.wantPositions("t", map[string]int64{"early": 100, "rewound": 5, "stayed": 10})

	p.source.commit("stayed", "t", 100)
	p.source.commit("both", "t", 20)
	p.mortar.commit("both", "t", 30)
	p.mortar.commit("rewound", "t", 2)
	p.expect(0, revertDryRun, noWatch, `group "both" has been used on both sides`)
	p.source.wantPositions("t", map[string]int64{"early": 11, "rewound": 5})
	wantAbsent(t, p.expect(0, "revert", noWatch, `"both"`), "stayed", "early", "rewound")
	p.source.wantPositions("t", map[string]int64{"early": 100, "rewound": 2, "stayed": 100, "both": 20})
	p.mortar.commit("rewound", "t", 1)
	p.expect(0, "revert", noWatch)
	p.source.wantPositions("t", map[string]int64{"rewound": 1, "stayed": 100})
	p.expect(0, "revert", noWatch+"--overwrite-positions")
	p.source.wantPositions("t", map[string]int64{"stayed": 10, "both": 30})
}

func TestInteropImport_MovesShareGroups(t *testing.T) {
	p := startImportPair(t)
	p.source.fill("t", 100)
	for _, group := range []string{"workers", "early", "prepared", "clash"} {
		p.source.setStartOffset(group, "t", 10)
	}
	p.source.configure(ofGroup, "workers", "share.delivery.count.limit", "7")
	wantAbsent(t, p.expect(0, finishDryRun, noWatch, "100 offsets still to copy"), "warning")
	if files, _ := os.ReadDir(p.dir); len(files) > 0 || p.target.cli("topics", "list") != "" {
		t.Fatalf("the dry run has created a topic, or the files %v", files)
	}

	p.toSource.rewrite.Store(new(func(resp kmsg.Response) {
		if versions, ok := resp.(*kmsg.ApiVersionsResponse); ok {
			versions.ApiKeys = slices.DeleteFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
				return k.ApiKey == kmsg.DescribeShareGroupOffsets.Int16()
			})
		}
	}))
	p.expect(4, "finish", noWatch, `group "workers": Kafka cannot report`)
	p.expect(0, finishDryRun, noWatch+"--skip-share-groups")
	p.toSource.rewrite.Store(nil)

	p.mortar.setStartOffset("early", "t", 60)
	p.mortar.commit("clash", "t", 1)
	p.target.cli("groups", "create", "prepared", "--topic", "t", "--shared", "--ordered")
	p.target.cli("groups", "create", "audit", "--topic", "t")
	p.expect(4, "finish", noWatch, `--exclude-group "clash"`)
	p.wantState("t", "copying")
	p.expect(4, "finish", noWatch+"--exclude-group clash", `share group "early" starts at offset 60`)
	p.wantState("t", "copying")
	const flags = noWatch + "--exclude-group clash --exclude-group other --exclude-group early"
	p.expect(0, "finish", flags)
	for group, want := range map[string]int64{"workers": 10, "prepared": 10, "early": 60} {
		p.mortar.wantStartOffset(group, "t", want)
	}
	p.mortar.wantConfig(ofGroup, "workers", "share.delivery.count.limit", "7")

	p.mortar.abort("t", 5)
	p.mortar.add("t", "new", 5)
	p.mortar.setStartOffset("workers", "t", p.mortar.read("t", "new4")[102].Offset)
	p.target.cli("pub", "t", "later", "--delay", "1h")
	p.expect(4, "revert", flags, "delayed messages", "--accept-loss")
	out := p.expect(0, "revert", flags+" --accept-loss", `native group "audit"`, "topic t has other offsets",
		"delayed messages")
	wantAbsent(t, out, "workers")
	p.source.wantStartOffset("workers", "t", 102)
}

func TestInteropImport_AnOddTopicDoesNotStopTheOthers(t *testing.T) {
	p := startImportPair(t)
	p.source.fill("again", 5)
	p.source.fill("keyed", 5, "cleanup.policy", "compact")
	p.source.fill("recent", 5, "message.timestamp.before.max.ms", "3600000")
	p.source.fill("sound", 5)
	p.expect(0, copyBlock, "--once")
	_, err := p.source.admin.DeleteTopic(p.ctx, "again")
	check(t, err)
	p.source.fill("again", 2)
	p.source.add("sound", "more", 5)
	p.expect(4, copyBlock, "--once", "created again", "sound\t1\t5\t")
	p.expect(4, "verify", "", "20 messages compared", "1 topic could not")
	p.expect(4, "finish", noWatch, "created again", "--exclude")
	p.wantState("sound", "copying")
	importer := p.follow()
	awaitImportLog(t, importer, "1 topic cannot be copied")
	wantAbsent(t, importer.Log(), "caught up")
	_, err = p.mortar.admin.DeleteTopic(p.ctx, "again")
	check(t, err)
	awaitImportLog(t, importer, "caught up")
	p.expect(0, "finish", noWatch)

	p.target.cli("pub", "keyed", "keyless") // which the Kafka port would refuse
	check(t, p.mortar.client().ProduceSync(p.ctx,
		&kgo.Record{Topic: "keyed", Key: []byte("k"), Value: []byte("v")}, &kgo.Record{Topic: "sound"},
		&kgo.Record{Topic: "recent", Timestamp: time.Now().Add(-2 * time.Hour)}).FirstErr())
	p.mortar.commit("readers", "sound", 11)
	wants := []string{"without a key", "--accept-loss", "raise the topic's message.timestamp.before", "sound\t0\t1\t"}
	p.expect(4, revertDryRun, noWatch, wants...)
	p.source.wantEnd("sound", 10)
	p.expect(4, "revert", noWatch, wants...)
	p.source.wantPositions("sound", map[string]int64{"readers": 11})
	p.source.configure(ofTopic, "recent", "message.timestamp.before.max.ms", "9223372036854775807")
	p.expect(0, "revert", noWatch+"--accept-loss", "keyed\t0\t1\tfalse", "recent\t0\t1\ttrue")
}

func TestInteropImport_ShowsTheBacklogOfAnOpenTransaction(t *testing.T) {
	p := startImportPair(t)
	p.source.fill("t", 5)
	txn := p.source.client(kgo.TransactionalID("slow"), kgo.TransactionTimeout(10*time.Minute))
	check(t, txn.BeginTransaction())
	p.source.publish(txn, "t", "open", 1, 1)
	p.source.add("t", "after", 999)
	const backlog = "1000 offsets of t/0 cannot be copied"
	p.expect(0, copyBlock, "--once", backlog, "sees no groups")
	importer := p.follow()
	wantAbsent(t, p.expect(0, "verify", "", backlog, "sees no groups"), "no differences")
	p.expect(4, finishDryRun, noWatch, "open transaction", "sees no groups")
	awaitImportLog(t, importer, backlog)
	wantAbsent(t, importer.Log(), "caught up")
	check(t, txn.EndTransaction(p.ctx, kgo.TryCommit))
	awaitImportLog(t, importer, "caught up")
	p.expect(0, "verify", "", "1005 messages compared, no differences")
}

func TestInteropImport_KnowsTheTopicsOfStreams(t *testing.T) {
	p := startImportPair(t)
	const repartition, changelog = "count-words-repartition", "count-words-changelog"
	p.source.fill(repartition, 5)
	p.source.fill(changelog, 5, "cleanup.policy", "compact")
	p.expect(0, copyBlock, "--once")
	p.source.add(repartition, "more", 10)
	p.source.trim(repartition, 12)
	p.source.commit("count", repartition, 11)
	p.expect(1, finishDryRun, noWatch, "Kafka removed offsets 5 to 11")
	p.source.commit("count", repartition, 12)
	p.expect(0, finishDryRun, noWatch+"--topic "+repartition, `group "count" also uses topic `+changelog)
	wantAbsent(t, p.expect(0, "finish", noWatch), "warning")

	p.mortar.add(repartition, "here", 10)
	p.mortar.commit("count", repartition, 22)
	p.mortar.trim(repartition, 20)
	p.mortar.add(changelog, "k", 5)
	for _, block := range []string{revertDryRun, "revert"} {
		p.expect(0, block, noWatch, `delete the state directories of every instance of the Streams application "count"`)
	}
	p.source.wantPositions(repartition, map[string]int64{"count": 17})
}

// The source's retention goes by the time of storing, so it keeps these messages, as Kafka would in an active segment.
func TestInteropImport_WarnsOfUnreadMessagesThatWillExpire(t *testing.T) {
	p := startImportPair(t)
	p.source.fill("t", 0, "retention.ms", "86400000")
	var old []*kgo.Record
	for range 100 {
		old = append(old, &kgo.Record{Topic: "t", Timestamp: time.Now().Add(-48 * time.Hour)})
	}
	check(t, p.source.client().ProduceSync(p.ctx, old...).FirstErr())
	p.expect(0, finishDryRun, noWatch, "no group has read about 100 messages")
	p.source.add("t", "fresh", 10)
	p.source.commit("slow", "t", 26)
	p.source.commit("quick", "t", 100)
	p.expect(0, copyBlock, "--once")
	const warning = `group "slow" has not read about 74 messages of topic t`
	wantAbsent(t, p.expect(0, "verify", "", warning)+p.expect(0, finishDryRun, noWatch, warning), "quick")
	p.source.configure(ofTopic, "t", "retention.ms", "604800000")
	wantAbsent(t, p.expect(0, "finish", noWatch), "warning")
}

func TestInteropImport_SkipsOnlyATailThatCompactionRemoved(t *testing.T) {
	p := startImportPair(t)
	p.source.fill("compacted", 5, "cleanup.policy", "compact")
	p.source.fill("plain", 5)
	p.expect(0, copyBlock, "--once")
	p.source.add("compacted", "gone", 3)
	p.source.add("plain", "slow", 3)
	p.toSource.rewrite.Store(new(func(resp kmsg.Response) {
		if fetched, ok := resp.(*kmsg.FetchResponse); ok {
			for _, topic := range fetched.Topics {
				part := &topic.Partitions[0]
				if len(part.RecordBatches) > 0 && part.RecordBatches[7] >= 5 { // the low byte of the first offset
					part.RecordBatches = nil
				}
			}
		}
	}))
	p.expect(0, "finish", noWatch+"--topic compacted", "compacted\t1\t0\t")
	p.mortar.wantEnd("compacted", 8)
	awaitImportLog(t, p.follow(), "returned nothing for plain/0 at 5")
	p.toSource.rewrite.Store(nil)
	p.mortar.read("plain", "slow2")
}

func TestInteropImport_OpensTheCopyWhenKafkaIsGone(t *testing.T) {
	p := startImportPair(t)
	p.source.fill("t", 5)
	p.expect(0, copyBlock, "--once")
	p.toSource.admit.Store(new(func(kmsg.Key) bool { return false }))
	p.blocks = []string{"mortarmq import kafka open --topic '*' --to " + p.mortar.addr}
	p.expect(0, "open", "--dry-run", "t\t0\t5\t2", "are missing")
	p.wantState("t", "copying")
	p.expect(0, "open", "", "t\t0\t5\t2", "are missing", "share groups", "configs")
	p.expect(0, "open", "", "already admit")
	p.mortar.add("t", "new", 1)
	p.mortar.wantEnd("t", 6)
}

// killFinish kills finish at its nth request that can change MortarMQ, which arrives there only if deliver is set. It
// reports whether finish sent that many.
func (p *importPair) killFinish(flags string, nth int32, deliver bool) bool {
	changes := []kmsg.Key{
		kmsg.CreateTopics, kmsg.Produce, kmsg.DeleteRecords, kmsg.OffsetCommit, kmsg.AlterShareGroupOffsets,
		kmsg.IncrementalAlterConfigs,
	}
	cmd, started := p.command("finish", flags), make(chan struct{})
	var seen atomic.Int32
	p.toMortar.admit.Store(new(func(key kmsg.Key) bool {
		if !slices.Contains(changes, key) || seen.Add(1) != nth {
			return true
		}
		<-started
		return cmd.Process.Kill() == nil && deliver
	}))
	defer p.toMortar.admit.Store(nil)
	check(p.t, cmd.Start())
	close(started)
	err := cmd.Wait()
	if seen.Load() < nth {
		check(p.t, err)
	}
	return err != nil
}

func TestInteropImport_FinishCompletesAfterAKillBeforeEachStep(t *testing.T) {
	killFinishEverywhere(t, false)
}

func TestSoakImport_FinishCompletesAfterAKillDuringEachStep(t *testing.T) {
	killFinishEverywhere(t, true)
}

func killFinishEverywhere(t *testing.T, deliver bool) {
	p := startImportPair(t)
	step := int32(0)
	for killed := true; killed; {
		step++
		prefix := fmt.Sprintf("step%d.", step)
		topics, readers, workers := []string{prefix + "a", prefix + "b"}, prefix+"readers", prefix+"workers"
		for _, topic := range topics {
			p.source.fill(topic, 10, "retention.ms", "86400000")
			p.source.trim(topic, 2)
			p.source.commit(readers, topic, 4)
			p.source.setStartOffset(workers, topic, 6)
		}
		p.source.configure(ofGroup, workers, "share.delivery.count.limit", "7")
		flags := noWatch + "--topic '" + prefix + "*'"
		killed = p.killFinish(flags, step, deliver)
		wantAbsent(t, p.expect(0, "finish", flags), "warning")
		p.mortar.wantConfig(ofGroup, workers, "share.delivery.count.limit", "7")
		for _, topic := range topics {
			p.mortar.wantPositions(topic, map[string]int64{readers: 4})
			p.mortar.wantStartOffset(workers, topic, 6)
			p.mortar.wantConfig(ofTopic, topic, "retention.ms", "86400000")
			p.mortar.add(topic, "new", 1)
		}
	}
	p.expect(0, "verify", "", fmt.Sprint(2*8*step, " messages compared, no differences"))
	if back := strings.Count(p.expect(0, "revert", noWatch), "\t0\t1\ttrue"); back != int(2*step) || step < 10 {
		t.Errorf("%d topics went back after %d steps", back, step)
	}
	t.Logf("finish was killed at %d steps", step-1)
}

// The relay makes the source's clock an hour fast, and steps it back by 10 ms for each offset.
func TestInteropImport_KeepsAppendTimesWhateverTheClocks(t *testing.T) {
	p := startImportPair(t)
	p.source.fill("t", 3, "message.timestamp.type", "LogAppendTime")
	p.source.add("t", "later", 3)
	p.source.setStartOffset("workers", "t", 0)
	ahead := time.Now().Add(time.Hour).UnixMilli()
	p.toSource.rewrite.Store(new(func(resp kmsg.Response) {
		fetched, ok := resp.(*kmsg.FetchResponse)
		if !ok || len(fetched.Topics) == 0 {
			return
		}
		var b kmsg.RecordBatch
		for rest := fetched.Topics[0].Partitions[0].RecordBatches; len(rest) > 0 && b.ReadFrom(rest) == nil; {
			b.MaxTimestamp = ahead - 10*b.FirstOffset
			b.CRC = int32(crc32.Checksum(b.AppendTo(nil)[21:], crc32.MakeTable(crc32.Castagnoli)))
			rest = rest[copy(rest, b.AppendTo(nil)):]
		}
	}))
	p.expect(0, copyBlock, "--once")
	p.expect(0, "verify", "", "6 messages compared, no differences")
	p.expect(0, "finish", noWatch)
	fetched, worker := p.mortar.read("t", "later2"), p.mortar.shareWorker("workers", "t")
	var jobs []*kgo.Record
	for len(jobs) < len(fetched) && p.ctx.Err() == nil {
		jobs = append(jobs, worker.PollFetches(p.ctx).Records()...)
	}
	got, want := describeImported(jobs), describeImported(fetched)
	if !slices.Equal(got, want) || fetched[3].Timestamp.UnixMilli() != ahead-30 {
		t.Errorf("from the time %d on, a worker got %q and a consumer %q", ahead, got, want)
	}
}

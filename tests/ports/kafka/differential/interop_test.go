//go:build interop

package differential

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	// fullSeeds is how many seeds, counted from 1, reach every version of every API and every listed difference.
	fullSeeds     = 50
	stepsPerSeed  = 300
	parallelSeeds = 8
	timeoutMs     = int32(60_000)
)

var (
	seedFlag      = flag.Uint64("seed", 1, "the first seed; 0 picks one at random")
	seedsFlag     = flag.Uint64("seeds", fullSeeds, "how many seeds to run")
	bothKafkaFlag = flag.Bool("both-kafka", false, "compare Kafka with a second Kafka, to find flaws of this test")
	onlyFlag      = flag.String("only", "", "run only the generators of the APIs whose names match this regexp")
	traceFlag     = flag.Bool("trace", false, "log every request and Kafka's response")
	kafkaFlag     = flag.String("kafka", "", "host:port of a running Kafka that has this test's kafkaConfig")
)

// generator makes one move with an API: it sends one request or a few.
type generator struct {
	api    kmsg.Key
	weight int
	move   func(*run)
}

var generators = []generator{
	{kmsg.Produce, 60, produce},
	{kmsg.Produce, 12, produceInvalid},
	{kmsg.Produce, 6, producePipelined},
	{kmsg.Produce, 2, produceUnacknowledged},
	{kmsg.Produce, 2, produceToScratchTopic},
	{kmsg.InitProducerID, 2, initProducerID},
	{kmsg.Fetch, 36, fetch},
	{kmsg.Fetch, 3, fetchWaiting},
	{kmsg.ListOffsets, 24, listOffsets},
	{kmsg.OffsetForLeaderEpoch, 4, offsetForLeaderEpoch},
	{kmsg.DeleteRecords, 4, deleteRecords},

	{kmsg.Metadata, 8, metadata},
	{kmsg.CreateTopics, 5, createTopics},
	{kmsg.DeleteTopics, 2, deleteTopics},
	{kmsg.CreatePartitions, 3, createPartitions},
	{kmsg.DescribeConfigs, 5, describeConfigs},
	{kmsg.AlterConfigs, 3, alterConfigs},
	{kmsg.IncrementalAlterConfigs, 5, incrementalAlterConfigs},

	{kmsg.FindCoordinator, 2, findCoordinator},
	{kmsg.JoinGroup, 40, joinGroup},
	{kmsg.JoinGroup, 6, joinInvalid},
	{kmsg.JoinGroup, 1, restartWithOtherTopics},
	{kmsg.SyncGroup, 36, syncGroup},
	{kmsg.Heartbeat, 14, heartbeat},
	{kmsg.LeaveGroup, 10, leaveGroup},
	{kmsg.DescribeGroups, 12, describeGroups},
	{kmsg.ListGroups, 5, listGroups},
	{kmsg.DeleteGroups, 4, deleteGroups},
	{kmsg.OffsetCommit, 24, offsetCommit},
	{kmsg.OffsetFetch, 16, offsetFetch},
	{kmsg.OffsetDelete, 8, offsetDelete},
	{kmsg.ConsumerGroupHeartbeat, 1, consumerGroupLife},
	{kmsg.ConsumerGroupDescribe, 1, consumerGroupLife},

	{kmsg.InitProducerID, 5, initTransactional},
	{kmsg.AddPartitionsToTxn, 10, addPartitionsToTxn},
	{kmsg.Produce, 14, produceTransactional},
	{kmsg.AddOffsetsToTxn, 2, addOffsetsToTxn},
	{kmsg.TxnOffsetCommit, 6, txnOffsetCommit},
	{kmsg.TxnOffsetCommit, 2, competeForOffset},
	{kmsg.EndTxn, 6, endTxn},
	{kmsg.EndTxn, 3, repeatTransaction},
	{kmsg.EndTxn, 1, changeProtocol},
	{kmsg.Produce, 1, writeAfterLateBatch},
	{kmsg.InitProducerID, 1, initStaleWhileOpen},
	{kmsg.ListTransactions, 2, listTransactions},
	{kmsg.DescribeTransactions, 3, describeTransactions},
	{kmsg.DescribeProducers, 1, abortByHand},
	{kmsg.WriteTxnMarkers, 1, abortByHand},

	{kmsg.ApiVersions, 1, apiVersions},
	{kmsg.SASLHandshake, 1, saslHandshake},
	{kmsg.SASLAuthenticate, 1, saslAuthenticate},
	{kmsg.DescribeCluster, 1, describeCluster},
	{kmsg.DescribeLogDirs, 1, describeLogDirs},
	{kmsg.DescribeACLs, 1, describeACLs},
	{kmsg.ListPartitionReassignments, 1, listPartitionReassignments},
}

// kafkaConfig gives Kafka mortard's default partition count, and stops the timers that would change a log or a group
// between two requests.
var kafkaConfig = map[string]string{
	"num.partitions":                           "4",
	"log.roll.ms":                              "9000000000000000",
	"log.cleaner.backoff.ms":                   "2000000000",
	"log.initial.task.delay.ms":                "2000000000",
	"offsets.retention.check.interval.ms":      "2000000000",
	"producer.id.expiration.check.interval.ms": "2000000000",
	"controller.quorum.append.linger.ms":       "0",
	"log.segment.delete.delay.ms":              "1000",
	"log.index.size.max.bytes":                 "65536",

	// The heartbeat that changes a group computes its assignment, as in mortard.
	"group.consumer.assignment.interval.ms":  "0",
	"group.consumer.assignor.offload.enable": "false",
	"group.share.assignment.interval.ms":     "0",
	"group.share.assignor.offload.enable":    "false",
}

// suite is what the seeds share.
type suite struct {
	kafka, ours *broker
	// moves has each generator as often as its weight says.
	moves []func(*run)

	verifying sync.Mutex // see askVerified

	mu      sync.Mutex
	sent    map[[2]int16]int // by API key and version
	excused map[*pattern]bool
}

func TestMain(m *testing.M) { site.Main(m) }

func TestInteropSameResponsesAsKafka(t *testing.T) {
	t.Parallel()
	s := &suite{sent: map[[2]int16]int{}, excused: map[*pattern]bool{}}
	if *bothKafkaFlag {
		s.ours = startKafka(t, "")
	} else {
		s.ours = startMortard(t)
		for key := range s.ours.versions {
			generated := slices.ContainsFunc(generators, func(g generator) bool { return int16(g.api) == key })
			if !generated && !slices.Contains(slices.Concat(shareAPIs, operatorAPIs), kmsg.Key(key)) {
				t.Errorf("the listener advertises %s, which has no generator", kmsg.NameForKey(key))
			}
		}
	}
	s.kafka = startKafka(t, *kafkaFlag)
	only, err := regexp.Compile(*onlyFlag)
	must(t, err)
	for _, g := range generators {
		if only.MatchString(g.api.Name()) {
			s.moves = append(s.moves, slices.Repeat([]func(*run){g.move}, g.weight)...)
		}
	}
	if len(s.moves) == 0 {
		t.Fatalf("-only %q matches no API", *onlyFlag)
	}

	first := *seedFlag
	if first == 0 {
		first = 1 + rand.Uint64N(1e9)
	}
	// Seeds mostly wait, so more of them run at once than -parallel would allow.
	var seeds sync.WaitGroup
	slots := make(chan struct{}, parallelSeeds)
	for seed := first; seed < first+*seedsFlag; seed++ {
		slots <- struct{}{}
		seeds.Go(func() {
			t.Run(fmt.Sprint("seed", seed), func(t *testing.T) { s.runSeed(t, seed) })
			<-slots
		})
	}
	seeds.Wait()
	requests := 0
	for _, n := range s.sent {
		requests += n
	}
	t.Logf("compared %d requests of %d seeds from seed %d", requests, *seedsFlag, first)
	if !t.Failed() && !*bothKafkaFlag && *onlyFlag == "" && first == 1 && *seedsFlag >= fullSeeds {
		s.checkCoverage(t)
	}
	if !*bothKafkaFlag && *onlyFlag == "" {
		t.Run("cluster", func(t *testing.T) { compareCluster(t, s.kafka, first) })
	}
}

func (s *suite) newRun(t *testing.T, seed uint64) *run {
	// The random part keeps runs apart that share a Kafka.
	prefix := fmt.Sprintf("%08x-", rand.Uint32())
	return &run{
		Rand: rand.New(rand.NewPCG(seed, 0)), t: t, suite: s, seed: seed, prefix: prefix,
		kafka: newSide(s.kafka, prefix), ours: newSide(s.ours, prefix), reported: map[string]bool{},
	}
}

func (s *suite) runSeed(t *testing.T, seed uint64) {
	r := s.newRun(t, seed)
	defer r.cleanUp()
	r.setUpTopics()
	r.setUpProducers()
	r.setUpGroups()
	r.setUpTransactions()
	for range stepsPerSeed {
		pick(r, s.moves...)(r)
		if r.chance(10) {
			r.deliverLate()
		}
	}
	r.fetchEverything()
	r.compareConsumers()
	if seed%5 == 0 {
		r.fetchAtLimits()
		r.deleteLargestTimestamp()
		r.scratchTopic(map[string]string{"preallocate": "FALSE"}) // a spelling that random configs seldom have
		r.shareGroupLife()
		r.commitToMissingGroup()
		r.askAsOperator()
		r.fetchInSession()
		r.lookUpOddTimestamps()
		r.overtakeInSession()
		r.subtractAfterSpace()
		r.fetchByStaleIDs()
	}
}

func (s *suite) checkCoverage(t *testing.T) {
	for key := range s.ours.versions {
		for version, highest := s.shared(key); version <= highest; version++ {
			if s.sent[[2]int16{key, version}] == 0 {
				t.Errorf("no seed sent %s v%d", kmsg.NameForKey(key), version)
			}
		}
	}
	for _, k := range known {
		for i := range k.patterns {
			if p := &k.patterns[i]; !s.excused[p] {
				t.Errorf("a listed difference no longer occurs; remove it from known_test.go: %s: %+v", k.what, *p)
			}
		}
	}
}

// shared returns the range of an API's versions that both brokers and kmsg know.
func (s *suite) shared(key int16) (lowest, highest int16) {
	kafka, ours := s.kafka.versions[key], s.ours.versions[key]
	lowest = max(kafka.MinVersion, ours.MinVersion)
	if key == int16(kmsg.Produce) {
		lowest = max(lowest, 3) // both advertise older versions, for librdkafka's sake, and refuse them
	}
	return lowest, min(kafka.MaxVersion, ours.MaxVersion, kmsg.RequestForKey(key).MaxVersion())
}

func (s *suite) noteSent(req kmsg.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sent[[2]int16{req.Key(), req.GetVersion()}]++
}

// excuse reports whether a difference is listed. Between two Kafkas, only those are that the list calls arbitrary.
func (s *suite) excuse(api, situation string, d difference) bool {
	p := findKnown(api, situation, d)
	if p == nil || (*bothKafkaFlag && !p.arbitrary) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.excused[p] = true
	return true
}

var must = harness.Check

// startKafka starts a Kafka unless addr names one.
func startKafka(t *testing.T, addr string) *broker {
	if addr == "" {
		k, err := jvm.StartKafka(t.Context(), t.TempDir(), kafkaConfig)
		must(t, err)
		t.Cleanup(k.Stop)
		addr = k.Addr
	}
	return meet(t, &broker{addr: addr, isKafka: true})
}

func startMortard(t *testing.T) *broker {
	f := site.Start(t, site.Options{Kafka: true, Config: site.Config{"shards": 2, "kafka_auto_create": true}})
	f.AwaitFeatures()
	return meet(t, &broker{addr: f.KafkaAddrs()})
}

// meet learns a broker's versions, node id and leader epoch, and waits until its coordinators are ready.
func meet(t *testing.T, b *broker) *broker {
	c, err := b.dial(admin)
	must(t, err)
	defer c.Close()
	ask := func(req kmsg.Request) kmsg.Response {
		resp, err := c.send(req).wait()
		must(t, err)
		return resp
	}
	b.versions = map[int16]kmsg.ApiVersionsResponseApiKey{}
	for _, api := range ask(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse).ApiKeys {
		b.versions[api.ApiKey] = api
	}
	create := &kmsg.MetadataRequest{
		Version: 9, AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: new("first")}},
	}
	await.Until(t, b.addr+" has a leader and coordinators", func() error {
		// This makes Kafka create its offsets topic. A pair puts it on either broker, and the other refuses OffsetFetch.
		coordinator := ask(&kmsg.FindCoordinatorRequest{CoordinatorKey: "first"}).(*kmsg.FindCoordinatorResponse)
		elsewhere := b.isKafka && net.JoinHostPort(coordinator.Host, fmt.Sprint(coordinator.Port)) == b.follower
		partitions := ask(create).(*kmsg.MetadataResponse).Topics[0].Partitions
		offsets := ask(&kmsg.OffsetFetchRequest{Version: 2, Group: "first"}).(*kmsg.OffsetFetchResponse)
		producer := ask(kmsg.NewPtrInitProducerIDRequest()).(*kmsg.InitProducerIDResponse)
		find := &kmsg.FindCoordinatorRequest{Version: 1, CoordinatorType: transactionCoordinator, CoordinatorKey: "t"}
		starting := ask(find).(*kmsg.FindCoordinatorResponse).ErrorCode == kerr.CoordinatorNotAvailable.Code
		if len(partitions) > 0 && (offsets.ErrorCode == 0 || elsewhere) && producer.ErrorCode == 0 && !starting {
			b.node, b.epoch = partitions[0].Leader, partitions[0].LeaderEpoch
			return nil
		}
		return fmt.Errorf("%d partitions, OffsetFetch code %d, InitProducerID code %d, transactions starting: %v",
			len(partitions), offsets.ErrorCode, producer.ErrorCode, starting)
	})
	return b
}

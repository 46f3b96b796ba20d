package bench

import (
	"debug/buildinfo"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// The systems of the Versus workload, besides mortardName (the Go client, a message at a time) and releaseName.
const (
	batchSystem        = mortardName + "-batch"
	franzSystem        = mortardName + "-franz"
	sendfileSystem     = franzSystem + "-sendfile"
	releaseFranzSystem = releaseName + "-franz"
	kafkaSystem        = "kafka"
	kafkaFlushSystem   = kafkaSystem + "-flush"
	rocketName         = "rocketmq"
	rocketSystem       = rocketName + "-async"
	rocketFlushSystem  = rocketName + "-sync"

	releaseBatchSystem = releaseName + "-batch"
	tlsSystem          = mortardName + "-tls"
	peerTLSSystem      = mortardName + "-peer-tls"
	leaderSystem       = mortardName + "-leader"
	leaderBatchSystem  = leaderSystem + "-batch"
	oneShardSystem     = modelName + "-1"
	eightShardsSystem  = modelName + "-8"
	javaSystem         = mortardName + viaJava
	releaseJavaSystem  = releaseName + viaJava
	kafkaJavaSystem    = kafkaSystem + viaJava
	kafkaTLSSystem     = kafkaSystem + "-tls"

	modelName = mortardName + "-model"
	// viaJava ends the names of the systems that publish through Kafka's Java producer. Their client manages topics.
	viaJava = "-java"
)

// system is a broker together with a client. Systems that name the same broker share its processes.
type system struct {
	name, broker string
	// title names it in tables for users.
	title   string
	durable bool
	client  func(h *host, r *row) load.Client
}

var systems = []*system{
	{batchSystem, mortardName, "Go batches", true, goClient(true)},
	{mortardName, mortardName, "Go per message", true, goClient(false)},
	{franzSystem, mortardName, "franz-go", true, franzClient(nil)},
	{sendfileSystem, sendfileSystem, "franz-go, `kafka_sendfile`", true, franzClient(nil)},
	{releaseName, releaseName, "Earlier release", true, goClient(false)},
	{releaseFranzSystem, releaseFranzSystem, "Earlier release, franz-go", true, franzClient(nil)},
	{kafkaSystem, kafkaSystem, "Kafka†", false, franzClient(nil)},
	{kafkaFlushSystem, kafkaSystem, "Kafka flushing", true, franzClient(map[string]string{"flush.messages": "1"})},
	{rocketSystem, rocketSystem, "RocketMQ†", false, javaClient},
	{rocketFlushSystem, rocketFlushSystem, "RocketMQ flushing", true, javaClient},
}

// variants are the systems that are only compared in pairs, and have no column in the tables of all systems.
var variants = []*system{
	{name: releaseBatchSystem, broker: releaseName, durable: true, client: goClient(true)},
	{name: tlsSystem, broker: tlsSystem, durable: true, client: goClient(false)},
	{name: peerTLSSystem, broker: peerTLSSystem, durable: true, client: goClient(false)},
	{name: leaderBatchSystem, broker: leaderSystem, durable: true, client: goClient(true)},
	{name: leaderSystem, broker: leaderSystem, durable: true, client: goClient(false)},
	{name: oneShardSystem, broker: oneShardSystem, client: goClient(false)},
	{name: eightShardsSystem, broker: eightShardsSystem, client: goClient(false)},
	{name: javaSystem, broker: mortardName, durable: true, client: franzClient(nil)},
	{name: releaseJavaSystem, broker: releaseFranzSystem, durable: true, client: franzClient(nil)},
	{name: kafkaJavaSystem, broker: kafkaSystem, client: franzClient(nil)},
	{name: kafkaTLSSystem, broker: kafkaSystem, client: func(h *host, _ *row) load.Client {
		return load.NewFranz(load.FranzOptions{Addr: h.jvm.(*jvmpeer.Kafka).TLSAddr, Replicas: 1, TLS: h.tls})
	}},
}

// brokerSettings are those in which a broker differs from mortard's defaults. The model's journals are small, because
// the page cache holds 24 of them.
var brokerSettings = map[string]map[string]any{
	sendfileSystem:    {"kafka_sendfile": true},
	peerTLSSystem:     {"peer_tls": true},
	leaderSystem:      {"follower_offload_bytes": 0},
	oneShardSystem:    {"shards": 1, "journal_file_bytes": 8 << 20},
	eightShardsSystem: {"shards": 8, "journal_file_bytes": 8 << 20},
	// Each node sets its own address. This entry skips a release that has no such listener.
	releaseFranzSystem: {kafkaSetting: ""},
}

func goClient(batches bool) func(*host, *row) load.Client {
	return func(h *host, r *row) load.Client {
		return load.NewGo(load.GoOptions{Addr: h.mortard.addr, Batches: batches, RoundTrip: r.roundTrip, TLS: h.tls})
	}
}

func franzClient(configs map[string]string) func(*host, *row) load.Client {
	return func(h *host, r *row) load.Client {
		return load.NewFranz(load.FranzOptions{Addr: h.kafkaAddr, Replicas: max(r.nodes, 1), Configs: configs,
			RoundTrip: r.roundTrip})
	}
}

func javaClient(h *host, _ *row) load.Client { return h.jvm.(*jvmpeer.RocketMQ) }

// VersusSystems returns the names that VersusConfig.Systems may hold.
func VersusSystems() (names []string) {
	for _, s := range slices.Concat(systems, variants) {
		names = append(names, s.name)
	}
	return names
}

// VersusPeers returns those of VersusSystems that are other brokers.
func VersusPeers() []string {
	return slices.DeleteFunc(VersusSystems(), func(name string) bool { return !isPeer(name) })
}

// rocketFreeBytes is the disk space that a default run of both RocketMQ brokers may fill.
const rocketFreeBytes = 30e9

// installers download a Java peer, once per process, and return its version.
var installers = map[string]func() (string, error){
	kafkaSystem: sync.OnceValues(jvmpeer.InstallKafka),
	viaJava:     sync.OnceValues(jvmpeer.InstallProducer),
	rocketName:  sync.OnceValues(jvmpeer.InstallRocketMQ),
}

// install installs a system's broker if it is a Java peer, and returns its version. The error says why it cannot run.
func (c *Config) install(name string) (version string, err error) {
	product, _, _ := strings.Cut(name, "-")
	switch free, err := freeBytes(c.Dir); {
	case strings.HasPrefix(name, releaseName) && c.Release == "":
		return "", errors.New("no --release was given")
	case strings.HasPrefix(name, modelName):
		return "", checkModel(c.Model)
	case strings.HasSuffix(name, viaJava):
		_, err := installers[viaJava]()
		return "", err
	case installers[product] == nil:
		return "", nil
	case product == rocketName && err == nil && free < rocketFreeBytes:
		return "", fmt.Errorf("it needs %.0f GB free in %s", rocketFreeBytes/1e9, c.Dir)
	}
	return installers[product]()
}

// checkModel refuses a binary that would measure the real disk under the model's name.
func checkModel(binary string) error {
	if binary == "" {
		return errors.New("no --model was given")
	}
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return err
	}
	for _, s := range info.Settings {
		if s.Key == "-tags" && slices.Contains(strings.Split(s.Value, ","), "modeldisk") {
			return nil
		}
	}
	return fmt.Errorf("%s was not built with the tag modeldisk: use the result of make build-model", binary)
}

// versusSystems returns the selected systems that some selected row has.
func (c *Config) versusSystems() []*system {
	if !slices.Contains(c.Workloads, Versus) {
		return nil
	}
	return slices.DeleteFunc(slices.Concat(systems, variants), func(s *system) bool {
		return !slices.Contains(c.Versus.Systems, s.name) || len(rowNames(func(r *row) bool {
			return slices.Contains(c.Versus.Rows, r.name) && slices.Contains(slices.Concat(r.systems, r.others), s.name)
		})) == 0
	})
}

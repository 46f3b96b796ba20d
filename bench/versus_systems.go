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
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// The systems of the Versus workload, besides floorName, mortardName (the Go client, a message at a time) and
// releaseName.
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
	// shardsPrefix is followed by a number of shards: a power of two up to maxShards.
	shardsPrefix = mortardName + "-shards-"
	maxShards    = 8
	// releaseShardsPrefix is followed by 1 or 4.
	releaseShardsPrefix = releaseName + "-shards-"
	// viaJava ends the names of the systems that publish through Kafka's Java producer. Their client manages topics.
	viaJava = "-java"
)

// system is a broker together with a client. Systems that name the same broker share its processes.
type system struct {
	name, broker string
	// title names it in reports. A comma separates the broker from what is special about it.
	title   string
	durable bool
	client  func(h *host, r *row) load.Client
}

const product = "MortarMQ"

var systems = []*system{
	{floorName, floorName, benchreport.Floor, true, floorClient},
	{batchSystem, mortardName, product, true, goClient(true)},
	{mortardName, mortardName, product, true, goClient(false)},
	{franzSystem, mortardName, product + ", franz-go", true, franzClient(nil)},
	{javaSystem, mortardName, product, true, franzClient(nil)},
	{sendfileSystem, sendfileSystem, product + ", sendfile", true, franzClient(nil)},
	{tmpfsSystem, tmpfsSystem, product, false, goClient(false)},
	{preadSystem, preadSystem, product, true, goClient(false)},
	{tlsSystem, tlsSystem, product + ", TLS", true, goClient(false)},
	{peerTLSSystem, peerTLSSystem, product + ", peer TLS", true, goClient(false)},
	{leaderBatchSystem, leaderSystem, "Leader only", true, goClient(true)},
	{leaderSystem, leaderSystem, "Leader only", true, goClient(false)},
	{shardsPrefix + "1", shardsPrefix + "1", product + ", 1 shard", true, goClient(true)},
	{shardsPrefix + "2", shardsPrefix + "2", product + ", 2 shards", true, goClient(true)},
	{shardsPrefix + "4", shardsPrefix + "4", product + ", 4 shards", true, goClient(true)},
	{shardsPrefix + "8", shardsPrefix + "8", product + ", 8 shards", true, goClient(true)},
	{oneShardSystem, oneShardSystem, "Model, 1 shard", false, goClient(false)},
	{eightShardsSystem, eightShardsSystem, "Model, 8 shards", false, goClient(false)},
	{releaseBatchSystem, releaseName, "Base", true, goClient(true)},
	{releaseName, releaseName, "Base", true, goClient(false)},
	{releaseFranzSystem, releaseName, "Base, franz-go", true, franzClient(nil)},
	{releaseJavaSystem, releaseName, "Base", true, franzClient(nil)},
	{releaseShardsPrefix + "1", releaseShardsPrefix + "1", "Base, 1 shard", true, goClient(true)},
	{releaseShardsPrefix + "4", releaseShardsPrefix + "4", "Base, 4 shards", true, goClient(true)},
	{kafkaSystem, kafkaSystem, "Kafka", false, franzClient(nil)},
	{kafkaFlushSystem, kafkaSystem, "Kafka, flushing", true, franzClient(map[string]string{"flush.messages": "1"})},
	{rocketSystem, rocketSystem, "RocketMQ", false, javaClient},
	{rocketFlushSystem, rocketFlushSystem, "RocketMQ, flushing", true, javaClient},
	{kafkaJavaSystem, kafkaSystem, "Kafka", false, franzClient(nil)},
	{kafkaTLSSystem, kafkaSystem, "Kafka, TLS", false, func(h *host, _ *row) load.Client {
		return load.NewFranz(load.FranzOptions{Addr: h.jvm.(*jvmpeer.Kafka).TLSAddr, Replicas: 1, TLS: h.tls})
	}},
}

func systemNamed(name string) *system {
	return systems[slices.IndexFunc(systems, func(s *system) bool { return s.name == name })]
}

// titleOf names a system in a row. Where the Go client's batch calls also run, its other calls are the special case.
func (r *row) titleOf(name string) string {
	if slices.Contains(r.systems, name+"-batch") {
		return systemNamed(name).title + ", per message"
	}
	return systemNamed(name).title
}

// baseSystems maps systems to the same clients on Config.Release.
var baseSystems = map[string]string{mortardName: releaseName, batchSystem: releaseBatchSystem,
	franzSystem: releaseFranzSystem, javaSystem: releaseJavaSystem}

// withBase follows each system with its counterpart in the base, if it has one.
func withBase(names []string) (all []string) {
	for _, name := range names {
		all = append(all, name)
		if base, ok := baseSystems[name]; ok {
			all = append(all, base)
		}
	}
	return all
}

// shardSystems returns the systems with up to so many shards.
func shardSystems(most int) (names []string) {
	for n := 1; n <= min(most, maxShards); n *= 2 {
		names = append(names, fmt.Sprint(shardsPrefix, n))
	}
	return names
}

func isJavaBroker(system string) bool { return isPeer(system) && system != floorName }

// brokerSettings are those in which a broker differs from mortard's defaults. The model's journals are small, because
// the page cache holds 24 of them.
var brokerSettings = map[string]map[string]any{
	sendfileSystem:     {"kafka_sendfile": true},
	preadSystem:        {"io_backend": "pread"},
	peerTLSSystem:      {"peer_tls": true},
	leaderSystem:       {"follower_offload_bytes": 0},
	oneShardSystem:     {"shards": 1, "journal_file_bytes": 8 << 20},
	eightShardsSystem:  {"shards": 8, "journal_file_bytes": 8 << 20},
	shardsPrefix + "1": {"shards": 1},
	shardsPrefix + "2": {"shards": 2},
	shardsPrefix + "4": {"shards": 4},
	shardsPrefix + "8": {"shards": 8},

	releaseShardsPrefix + "1": {"shards": 1},
	releaseShardsPrefix + "4": {"shards": 4},
}

func floorClient(h *host, _ *row) load.Client { return load.NewFloor(h.floor.addr) }

func goClient(batches bool) func(*host, *row) load.Client {
	return func(h *host, r *row) load.Client {
		return load.NewGo(load.GoOptions{Addr: h.mortard.addr, Batches: batches, Dial: h.dialer(r), TLS: h.tls})
	}
}

func franzClient(configs map[string]string) func(*host, *row) load.Client {
	return func(h *host, r *row) load.Client {
		return load.NewFranz(load.FranzOptions{Addr: h.kafkaAddr, Replicas: max(r.nodes, 1), Configs: configs,
			Assignment: h.assignment, Dial: h.dialer(r)})
	}
}

func javaClient(h *host, _ *row) load.Client { return h.jvm.(*jvmpeer.RocketMQ) }

// VersusSystems returns the names that VersusConfig.Systems may hold.
func VersusSystems() (names []string) {
	for _, s := range systems {
		names = append(names, s.name)
	}
	return names
}

// VersusPeers returns those of VersusSystems that are other brokers.
func VersusPeers() []string {
	return slices.DeleteFunc(VersusSystems(), func(name string) bool { return !isJavaBroker(name) })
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
		return "", errors.New("no --base was given")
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

package bench

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// The names of the systems.
const (
	// floorName is the minimal durable server of package floor.
	floorName = "floor"
	// mortardName is the Go client, a message at a time, and releaseName the same on the base.
	mortardName = "mortard"
	releaseName = "release"

	batchSystem        = mortardName + "-batch"
	franzSystem        = mortardName + "-franz"
	sendfileSystem     = franzSystem + "-sendfile"
	releaseFranzSystem = releaseName + "-franz"
	kafkaSystem        = "kafka"
	kafkaFlushSystem   = kafkaSystem + "-flush"
	rocketName         = "rocketmq"
	rocketSystem       = rocketName + "-async"
	rocketFlushSystem  = rocketName + "-sync"
	natsSystem         = "nats"

	releaseBatchSystem = releaseName + "-batch"
	tmpfsSystem        = mortardName + "-tmpfs"
	preadSystem        = mortardName + "-pread"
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

// system is a broker together with a client. Systems that have the same broker share its processes.
type system struct {
	name   string
	broker *broker
	// title names it in reports. A comma separates the broker from what is special about it.
	title   string
	durable bool
	client  clientFunc
}

// clientFunc returns a client of a host. dial, if set, opens its connections.
type clientFunc func(h *Host, dial load.DialFunc) load.Client

// product is the title of this tree's mortard.
const product = "MortarMQ"

// The brokers that several systems share.
var (
	defaultBroker = mortardWith(mortardName, nil)
	leaderBroker  = mortardWith(leaderSystem, map[string]any{"follower_offload_bytes": 0})
	baseBroker    = &broker{name: releaseName, program: baseProgram}
	kafkaBroker   = &broker{name: kafkaSystem, program: kafkaProgram}
)

var allSystems = []*system{
	{floorName, &broker{name: floorName, program: floorProgram}, benchreport.Floor, true, floorClient},
	{batchSystem, defaultBroker, product, true, goClient(true)},
	{mortardName, defaultBroker, product, true, goClient(false)},
	{franzSystem, defaultBroker, product + ", franz-go", true, franzClient(nil)},
	{javaSystem, defaultBroker, product, true, franzClient(nil)},
	{sendfileSystem, mortardWith(sendfileSystem, map[string]any{"kafka_sendfile": true}),
		product + ", sendfile", true, franzClient(nil)},
	{tmpfsSystem, &broker{name: tmpfsSystem, inMemory: true}, product, false, goClient(false)},
	{preadSystem, mortardWith(preadSystem, map[string]any{"io_backend": "pread"}), product, true, goClient(false)},
	{tlsSystem, &broker{name: tlsSystem, tls: true}, product + ", TLS", true, goClient(false)},
	{peerTLSSystem, mortardWith(peerTLSSystem, map[string]any{"peer_tls": true}),
		product + ", peer TLS", true, goClient(false)},
	{leaderBatchSystem, leaderBroker, "Leader only", true, goClient(true)},
	{leaderSystem, leaderBroker, "Leader only", true, goClient(false)},
	withShards(shardsPrefix, mortardProgram, 1, product+", 1 shard"),
	withShards(shardsPrefix, mortardProgram, 2, product+", 2 shards"),
	withShards(shardsPrefix, mortardProgram, 4, product+", 4 shards"),
	withShards(shardsPrefix, mortardProgram, 8, product+", 8 shards"),
	{oneShardSystem, modelWith(oneShardSystem, 1), "Model, 1 shard", false, goClient(false)},
	{eightShardsSystem, modelWith(eightShardsSystem, 8), "Model, 8 shards", false, goClient(false)},
	{releaseBatchSystem, baseBroker, "Base", true, goClient(true)},
	{releaseName, baseBroker, "Base", true, goClient(false)},
	{releaseFranzSystem, baseBroker, "Base, franz-go", true, franzClient(nil)},
	{releaseJavaSystem, baseBroker, "Base", true, franzClient(nil)},
	withShards(releaseShardsPrefix, baseProgram, 1, "Base, 1 shard"),
	withShards(releaseShardsPrefix, baseProgram, 4, "Base, 4 shards"),
	{kafkaSystem, kafkaBroker, "Kafka", false, franzClient(nil)},
	{kafkaFlushSystem, kafkaBroker, "Kafka, flushing", true, franzClient(map[string]string{"flush.messages": "1"})},
	{rocketSystem, &broker{name: rocketSystem, program: rocketProgram}, "RocketMQ", false, rocketClient},
	{rocketFlushSystem, &broker{name: rocketFlushSystem, program: rocketProgram, flush: true},
		"RocketMQ, flushing", true, rocketClient},
	{kafkaJavaSystem, kafkaBroker, "Kafka", false, franzClient(nil)},
	{kafkaTLSSystem, kafkaBroker, "Kafka, TLS", false, kafkaTLSClient},
	{natsSystem, &broker{name: natsSystem, program: natsProgram}, "NATS", true, natsClient},
}

func mortardWith(name string, settings map[string]any) *broker {
	return &broker{name: name, program: mortardProgram, settings: settings}
}

// modelWith has small journals, because the page cache holds 24 of them.
func modelWith(name string, shards int) *broker {
	return &broker{name: name, program: modelProgram,
		settings: map[string]any{"shards": shards, "journal_file_bytes": 8 << 20}}
}

func withShards(prefix string, p program, shards int, title string) *system {
	name := fmt.Sprint(prefix, shards)
	b := &broker{name: name, program: p, settings: map[string]any{"shards": shards}}
	return &system{name, b, title, true, goClient(true)}
}

// systemNamed returns a system, whose name must be one of systemNames.
func systemNamed(name string) *system {
	return allSystems[slices.IndexFunc(allSystems, func(s *system) bool { return s.name == name })]
}

// usesJavaProducer reports whether the system publishes through Kafka's Java producer.
func (s *system) usesJavaProducer() bool { return strings.HasSuffix(s.name, viaJava) }

// baseSystems maps systems to the same clients on the base.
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

// isJavaBroker reports whether a system's broker is Kafka or RocketMQ.
func isJavaBroker(name string) bool {
	return strings.HasPrefix(name, kafkaSystem) || strings.HasPrefix(name, rocketName)
}

// isPeer reports whether a system's broker is another product.
func isPeer(name string) bool { return isJavaBroker(name) || name == natsSystem }

// isBase reports whether a system's broker is the base.
func isBase(name string) bool { return strings.HasPrefix(name, releaseName) }

// VersusSystems returns the names of all systems.
func VersusSystems() (names []string) {
	for _, s := range allSystems {
		names = append(names, s.name)
	}
	return names
}

// VersusPeers returns those of VersusSystems that are other brokers.
func VersusPeers() []string {
	return slices.DeleteFunc(VersusSystems(), func(name string) bool { return !isPeer(name) })
}

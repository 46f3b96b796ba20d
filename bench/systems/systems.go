// Package systems lists what takes turns in a row: each system is a broker together with a client library.
package systems

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// The names of the systems.
const (
	// Floor is the minimal durable server of package floor.
	Floor = "floor"
	// Mortard is the Go client, a message at a time, and Base the same on the base.
	Mortard = "mortard"
	Base    = "release"

	Batch         = Mortard + "-batch"
	Franz         = Mortard + "-franz"
	Sendfile      = Franz + "-sendfile"
	BaseFranz     = Base + "-franz"
	Kafka         = "kafka"
	KafkaFlush    = Kafka + "-flush"
	rocketName    = "rocketmq"
	RocketMQ      = rocketName + "-async"
	RocketMQFlush = rocketName + "-sync"
	NATS          = "nats"

	// Share and RocketGRPC are mortard through the protocols of other work queues.
	Share           = Mortard + "-share"
	RocketGRPC      = Mortard + "-" + rocketName
	KafkaShare      = Kafka + "-share"
	KafkaShareFlush = KafkaShare + "-flush"
	Proxy           = rocketName + "-proxy"
	ProxyFlush      = Proxy + "-sync"
	NSQ             = "nsq"
	NSQFlush        = NSQ + "-flush"

	BaseBatch        = Base + "-batch"
	Tmpfs            = Mortard + "-tmpfs"
	Pread            = Mortard + "-pread"
	TLS              = Mortard + "-tls"
	PeerTLS          = Mortard + "-peer-tls"
	Leader           = Mortard + "-leader"
	LeaderBatch      = Leader + "-batch"
	ModelOneShard    = modelName + "-1"
	ModelEightShards = modelName + "-8"
	Java             = Mortard + viaJava
	BaseJava         = Base + viaJava
	KafkaJava        = Kafka + viaJava
	KafkaTLS         = Kafka + "-tls"

	modelName = Mortard + "-model"
	// ShardsPrefix is followed by a number of shards: a power of two up to MaxShards.
	ShardsPrefix = Mortard + "-shards-"
	MaxShards    = 8
	// BaseShardsPrefix is followed by 1 or 4.
	BaseShardsPrefix = Base + "-shards-"
	// viaJava ends the names of the systems that publish through Kafka's Java producer. Their client manages topics.
	viaJava = "-java"
)

// System is a broker together with a client. Systems that have the same broker share its processes.
type System struct {
	Name   string
	Broker *host.Broker
	// Title names it in reports. A comma separates the broker from what is special about it.
	Title   string
	Durable bool
	Client  ClientFunc
}

// ClientFunc returns a client of a host. dial, if set, opens its connections.
type ClientFunc func(h *host.Host, dial load.DialFunc) load.Client

// Product is the title of this tree's mortard.
const Product = "MortarMQ"

// The brokers that several systems share.
var (
	defaultBroker = mortardWith(Mortard, nil)
	leaderBroker  = mortardWith(Leader, map[string]any{"follower_offload_bytes": 0})
	baseBroker    = &host.Broker{Name: Base, Program: host.BaseProgram}
	kafkaBroker   = &host.Broker{Name: Kafka, Program: host.KafkaProgram}
)

// flushEachMessage makes Kafka flush a topic before it responds.
var flushEachMessage = map[string]string{"flush.messages": "1"}

var allSystems = []*System{
	{Floor, &host.Broker{Name: Floor, Program: host.FloorProgram}, benchreport.Floor, true, floorClient},
	{Batch, defaultBroker, Product, true, goClient(true)},
	{Mortard, defaultBroker, Product, true, goClient(false)},
	{Franz, defaultBroker, Product + ", franz-go", true, franzClient(nil)},
	{Java, defaultBroker, Product, true, franzClient(nil)},
	{Sendfile, mortardWith(Sendfile, map[string]any{"kafka_sendfile": true}),
		Product + ", sendfile", true, franzClient(nil)},
	{Tmpfs, &host.Broker{Name: Tmpfs, InMemory: true}, Product, false, goClient(false)},
	{Pread, mortardWith(Pread, map[string]any{"io_backend": "pread"}), Product, true, goClient(false)},
	{TLS, &host.Broker{Name: TLS, TLS: true}, Product + ", TLS", true, goClient(false)},
	{PeerTLS, mortardWith(PeerTLS, map[string]any{"peer_tls": true}),
		Product + ", peer TLS", true, goClient(false)},
	{LeaderBatch, leaderBroker, "Leader only", true, goClient(true)},
	{Leader, leaderBroker, "Leader only", true, goClient(false)},
	withShards(ShardsPrefix, host.MortardProgram, 1, Product+", 1 shard"),
	withShards(ShardsPrefix, host.MortardProgram, 2, Product+", 2 shards"),
	withShards(ShardsPrefix, host.MortardProgram, 4, Product+", 4 shards"),
	withShards(ShardsPrefix, host.MortardProgram, 8, Product+", 8 shards"),
	{ModelOneShard, modelWith(ModelOneShard, 1), "Model, 1 shard", false, goClient(false)},
	{ModelEightShards, modelWith(ModelEightShards, 8), "Model, 8 shards", false, goClient(false)},
	{BaseBatch, baseBroker, "Base", true, goClient(true)},
	{Base, baseBroker, "Base", true, goClient(false)},
	{BaseFranz, baseBroker, "Base, franz-go", true, franzClient(nil)},
	{BaseJava, baseBroker, "Base", true, franzClient(nil)},
	withShards(BaseShardsPrefix, host.BaseProgram, 1, "Base, 1 shard"),
	withShards(BaseShardsPrefix, host.BaseProgram, 4, "Base, 4 shards"),
	{Kafka, kafkaBroker, "Kafka", false, franzClient(nil)},
	{KafkaFlush, kafkaBroker, "Kafka, flushing", true, franzClient(flushEachMessage)},
	{RocketMQ, &host.Broker{Name: RocketMQ, Program: host.RocketMQProgram}, "RocketMQ", false, rocketClient},
	{RocketMQFlush, &host.Broker{Name: RocketMQFlush, Program: host.RocketMQProgram, Flush: true},
		"RocketMQ, flushing", true, rocketClient},
	{KafkaJava, kafkaBroker, "Kafka", false, franzClient(nil)},
	{KafkaTLS, kafkaBroker, "Kafka, TLS", false, kafkaTLSClient},
	{NATS, &host.Broker{Name: NATS, Program: host.NATSProgram}, "NATS", true, natsClient},
	{Share, defaultBroker, Product + ", share group", true, shareClient(nil)},
	{RocketGRPC, &host.Broker{Name: RocketGRPC, Program: host.IsolatedMortardProgram},
		Product + ", RocketMQ client", true, rocketClient},
	{KafkaShare, kafkaBroker, "Kafka", false, shareClient(nil)},
	{KafkaShareFlush, kafkaBroker, "Kafka, flushing", true, shareClient(flushEachMessage)},
	{Proxy, &host.Broker{Name: Proxy, Program: host.RocketProxyProgram}, "RocketMQ proxy", false, rocketClient},
	{ProxyFlush, &host.Broker{Name: ProxyFlush, Program: host.RocketProxyProgram, Flush: true},
		"RocketMQ proxy, flushing", true, rocketClient},
	{NSQ, &host.Broker{Name: NSQ, Program: host.NSQProgram}, "NSQ", false, nsqClient},
	{NSQFlush, &host.Broker{Name: NSQFlush, Program: host.NSQProgram, Flush: true}, "NSQ, flushing after", false, nsqClient},
}

func mortardWith(name string, settings map[string]any) *host.Broker {
	return &host.Broker{Name: name, Program: host.MortardProgram, Settings: settings}
}

// modelWith has small journals, because the page cache holds 24 of them.
func modelWith(name string, shards int) *host.Broker {
	return &host.Broker{Name: name, Program: host.ModelProgram,
		Settings: map[string]any{"shards": shards, "journal_file_bytes": 8 << 20}}
}

func withShards(prefix string, p host.Program, shards int, title string) *System {
	name := fmt.Sprint(prefix, shards)
	b := &host.Broker{Name: name, Program: p, Settings: map[string]any{"shards": shards}}
	return &System{name, b, title, true, goClient(true)}
}

// Named returns a system, whose name must be one of systemNames.
func Named(name string) *System {
	return allSystems[slices.IndexFunc(allSystems, func(s *System) bool { return s.Name == name })]
}

// UsesJavaProducer reports whether the system publishes through Kafka's Java producer.
func (s *System) UsesJavaProducer() bool { return strings.HasSuffix(s.Name, viaJava) }

// OnBase maps systems to the same clients on the base.
var OnBase = map[string]string{Mortard: Base, Batch: BaseBatch,
	Franz: BaseFranz, Java: BaseJava}

// WithBase follows each system with its counterpart in the base, if it has one.
func WithBase(names []string) (all []string) {
	for _, name := range names {
		all = append(all, name)
		if base, ok := OnBase[name]; ok {
			all = append(all, base)
		}
	}
	return all
}

// UpToShards returns the systems with up to so many shards.
func UpToShards(most int) (names []string) {
	for n := 1; n <= min(most, MaxShards); n *= 2 {
		names = append(names, fmt.Sprint(ShardsPrefix, n))
	}
	return names
}

// IsJavaBroker reports whether a system's broker is Kafka or RocketMQ.
func IsJavaBroker(name string) bool {
	return strings.HasPrefix(name, Kafka) || strings.HasPrefix(name, rocketName)
}

// IsPeer reports whether a system's broker is another product.
func IsPeer(name string) bool {
	return IsJavaBroker(name) || name == NATS || strings.HasPrefix(name, NSQ)
}

// IsBase reports whether a system's broker is the base.
func IsBase(name string) bool { return strings.HasPrefix(name, Base) }

// Names returns the names of all systems.
func Names() (names []string) {
	for _, s := range allSystems {
		names = append(names, s.Name)
	}
	return names
}

// Peers returns those of Names that are other brokers.
func Peers() []string {
	return slices.DeleteFunc(Names(), func(name string) bool { return !IsPeer(name) })
}

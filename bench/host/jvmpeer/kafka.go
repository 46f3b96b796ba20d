package jvmpeer

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

// kafkaFlags are those of Kafka's start script and of its operations guide.
var kafkaFlags = []string{
	"-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
	"-XX:G1HeapRegionSize=16M", "-XX:MetaspaceSize=96m", "-XX:MinMetaspaceFreeRatio=50", "-XX:MaxMetaspaceFreeRatio=80",
	"-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15", "-Djava.awt.headless=true",
	"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
}

// InstallKafka downloads Kafka unless it is cached, and returns its version.
func InstallKafka() (version string, err error) {
	if err := needPrograms("java"); err != nil {
		return "", err
	}
	classpath, err := jvm.Classpath()
	if err != nil {
		return "", err
	}
	return jarVersion(filepath.Dir(classpath), "kafka-clients")
}

// Kafka is a running cluster on loopback addresses. Its first node is also the only controller.
type Kafka struct {
	*processes
	// Addr is the first node's address for clients, and TLSAddr that of its TLS listener, if it has one.
	Addr, TLSAddr string
	dir, keyStore string
	failover      bool
}

// KafkaDataDir returns the data directory of a node, counted from 0, below Options.Dir.
func KafkaDataDir(dir string, node int) string { return filepath.Join(dir, strconv.Itoa(node+1)) }

// StartKafka starts a cluster and waits until all nodes serve.
func StartKafka(ctx context.Context, o Options, nodes int) (*Kafka, error) {
	k := &Kafka{processes: newProcesses(o.Log), Addr: harness.LastingAddr(), dir: o.Dir, failover: o.Failover}
	if o.KeyStore != "" && nodes == 1 {
		k.TLSAddr, k.keyStore = harness.LastingAddr(), o.KeyStore
	}
	err := k.startNodes(ctx, o, nodes)
	if err == nil {
		err = k.await(ctx, func() error {
			_, err := k.metadata(ctx)
			return err
		})
	}
	if err != nil {
		k.Kill()
		return nil, err
	}
	return k, nil
}

func (k *Kafka) startNodes(ctx context.Context, o Options, nodes int) error {
	const clusterID = "bW9ydGFybXEtYmVuY2htaw" // any 16 bytes in base64
	classpath, err := jvm.Classpath()
	if err != nil {
		return err
	}
	format, err := jvm.Tool("kafka.tools.StorageTool")
	if err != nil {
		return err
	}
	controller := harness.LastingAddr()
	for id := 1; id <= nodes; id++ {
		config := filepath.Join(o.Dir, strconv.Itoa(id)+".properties")
		if err := writeLines(config, k.properties(id, nodes, controller)...); err != nil {
			return err
		}
		if _, err := format.Output(ctx, "format", "--cluster-id", clusterID, "--config", config); err != nil {
			return err
		}
		args := slices.Concat(heap(o.HeapMiB), kafkaFlags, []string{"-cp", classpath, "kafka.Kafka", config})
		if err := k.start("Kafka", exec.Command("java", args...)); err != nil {
			return err
		}
	}
	return nil
}

// properties leaves every setting of the data path at its default.
func (k *Kafka) properties(id, nodes int, controller string) []string {
	addr, roles, more := k.Addr, "broker,controller", ",CONTROLLER://"+controller
	if id > 1 {
		addr, roles, more = harness.LastingAddr(), "broker", ""
	}
	var optional []string
	if k.TLSAddr != "" {
		addr += ",SSL://" + k.TLSAddr
		optional = []string{"ssl.keystore.type=PEM", "ssl.keystore.location=" + k.keyStore,
			"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT"}
	}
	if !k.failover { // a node must not be fenced because the machine is saturated
		optional = append(optional, "broker.session.timeout.ms=3600000")
	}
	return append(optional,
		"node.id="+strconv.Itoa(id),
		"process.roles="+roles,
		"listeners=PLAINTEXT://"+addr+more,
		"advertised.listeners=PLAINTEXT://"+addr,
		"controller.listener.names=CONTROLLER",
		"controller.quorum.voters=1@"+controller,
		"log.dirs="+KafkaDataDir(k.dir, id-1),
		"min.insync.replicas="+strconv.Itoa(nodes/2+1),
		"offsets.topic.replication.factor="+strconv.Itoa(nodes),
		"transaction.state.log.replication.factor="+strconv.Itoa(nodes),
		"transaction.state.log.min.isr="+strconv.Itoa(nodes/2+1),
		"share.coordinator.state.topic.replication.factor="+strconv.Itoa(nodes),
		"share.coordinator.state.topic.min.isr="+strconv.Itoa(nodes/2+1),
		// By default, a transaction that begins while the previous one is completing waits for 20 ms.
		"add.partitions.to.txn.retry.backoff.ms=1",
		"group.initial.rebalance.delay.ms=0",
		// A member of a share group learns its partitions from a heartbeat, by default after up to 5 s.
		"group.share.min.heartbeat.interval.ms=100",
		"group.share.heartbeat.interval.ms=100",
		"group.share.assignment.interval.ms=0",
		// A deleted topic's dirty pages must be dropped before another broker is measured.
		"log.initial.task.delay.ms=100",
		"log.segment.delete.delay.ms=100",
		"initial.broker.registration.timeout.ms=600000",
	)
}

// metadata describes all topics. It fails unless all nodes serve.
func (k *Kafka) metadata(ctx context.Context) (*kmsg.MetadataResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	c, err := kgo.NewClient(kgo.SeedBrokers(k.Addr), kgo.DisableClientMetrics())
	if err != nil {
		return nil, err
	}
	defer c.Close()
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c.SeedBrokers()[0])
	if err == nil && len(resp.Brokers) < len(k.list) {
		err = fmt.Errorf("%d of %d Kafka nodes serve", len(resp.Brokers), len(k.list))
	}
	return resp, err
}

// Brokers returns the brokers' process ids.
func (k *Kafka) Brokers() (pids []int) {
	for _, p := range k.list {
		pids = append(pids, p.cmd.Process.Pid)
	}
	return pids
}

// AwaitDeleted waits until the files of a deleted topic are gone.
func (k *Kafka) AwaitDeleted(ctx context.Context, topic string) error {
	return k.await(ctx, func() error {
		left, err := filepath.Glob(filepath.Join(k.dir, "*", topic+"-*"))
		if len(left) > 0 {
			return fmt.Errorf("%s was not deleted", left[0])
		}
		return err
	})
}

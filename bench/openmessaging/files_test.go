package openmessaging

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.yaml.in/yaml/v3"

	"github.com/mortarmq/mortarmq/tests/harness"
)

const driverFile = "driver.yaml"

var workloadFiles = []string{"latency.yaml", "partitions.yaml"}

// driver has the keys of a driver file. Each config is a list of Java properties.
type driver struct {
	Name              string `yaml:"name"`
	DriverClass       string `yaml:"driverClass"`
	ReplicationFactor int16  `yaml:"replicationFactor"`
	TopicConfig       string `yaml:"topicConfig"`
	CommonConfig      string `yaml:"commonConfig"`
	ProducerConfig    string `yaml:"producerConfig"`
	ConsumerConfig    string `yaml:"consumerConfig"`
}

// workload has the keys that our workloads use.
type workload struct {
	Name                      string  `yaml:"name"`
	Topics                    int     `yaml:"topics"`
	PartitionsPerTopic        int32   `yaml:"partitionsPerTopic"`
	KeyDistributor            string  `yaml:"keyDistributor"`
	MessageSize               int     `yaml:"messageSize"`
	UseRandomizedPayloads     bool    `yaml:"useRandomizedPayloads"`
	RandomBytesRatio          float64 `yaml:"randomBytesRatio"`
	RandomizedPayloadPoolSize int     `yaml:"randomizedPayloadPoolSize"`
	ProducersPerTopic         int     `yaml:"producersPerTopic"`
	ProducerRate              int     `yaml:"producerRate"`
	SubscriptionsPerTopic     int     `yaml:"subscriptionsPerTopic"`
	ConsumerPerSubscription   int     `yaml:"consumerPerSubscription"`
	WarmupDurationMinutes     int     `yaml:"warmupDurationMinutes"`
	TestDurationMinutes       int     `yaml:"testDurationMinutes"`
}

// load refuses unknown keys, because the benchmark silently ignores a misspelled one.
func load[T any](t *testing.T, file string) (value T) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(&value); err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return value
}

func parseProperties(t *testing.T, text string) map[string]string {
	t.Helper()
	properties := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok {
			t.Fatalf("%s: %q is not name=value", driverFile, line)
		}
		properties[name] = value
	}
	return properties
}

func TestDriver_AsksBothBrokersForTheSameDurability(t *testing.T) {
	d := load[driver](t, driverFile)
	producer, topic := parseProperties(t, d.ProducerConfig), parseProperties(t, d.TopicConfig)
	if producer["acks"] != "all" || producer["enable.idempotence"] != "true" {
		t.Errorf("the producer has %v, want acks=all and idempotence", producer)
	}
	if d.ReplicationFactor != 3 || topic["min.insync.replicas"] != "2" || topic["flush.messages"] != "1" {
		t.Errorf("topics have %d replicas and %v, want a flush on two of three", d.ReplicationFactor, topic)
	}
}

func TestWorkloads_SetEveryCount(t *testing.T) {
	for _, file := range workloadFiles {
		w := load[workload](t, file)
		lowest := min(w.Topics, int(w.PartitionsPerTopic), w.MessageSize, w.RandomizedPayloadPoolSize,
			w.ProducersPerTopic, w.ProducerRate, w.SubscriptionsPerTopic, w.ConsumerPerSubscription,
			w.WarmupDurationMinutes, w.TestDurationMinutes)
		if lowest < 1 {
			t.Errorf("%s lacks a count: %+v", file, w)
		}
		if !w.UseRandomizedPayloads {
			t.Errorf("%s would need a payload file", file)
		}
	}
}

func TestBroker_CreatesTheTopicOfEachWorkload(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	d, client := load[driver](t, driverFile), dialNewBroker(t)
	var configs []kmsg.CreateTopicsRequestTopicConfig
	for name, value := range parseProperties(t, d.TopicConfig) {
		configs = append(configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	for _, file := range workloadFiles {
		partitions := load[workload](t, file).PartitionsPerTopic
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{{
			Topic: file, NumPartitions: partitions, ReplicationFactor: d.ReplicationFactor, Configs: configs,
		}}
		resp, err := req.RequestWith(t.Context(), client)
		if err != nil {
			t.Fatal(err)
		}
		created := resp.Topics[0]
		if err := kerr.ErrorForCode(created.ErrorCode); err != nil || created.NumPartitions != partitions {
			t.Errorf("%s: got %d partitions and error %v, want %d", file, created.NumPartitions, err, partitions)
		}
	}
}

// dialNewBroker starts a standalone broker, and returns a client of its Kafka port.
func dialNewBroker(t *testing.T) *kgo.Client {
	t.Helper()
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	broker, err := harness.Start(t.Context(), harness.Options{
		Binary: binary, DataDir: filepath.Join(t.TempDir(), "data"), Kafka: true,
		Config: map[string]any{
			"journal_file_bytes": 4 << 20, "tail_bytes": 4 << 20, // for a quick start
			"kafka_allow_fewer_replicas": true,
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(broker.Kill)
	client, err := kgo.NewClient(kgo.SeedBrokers(broker.KafkaAddr))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

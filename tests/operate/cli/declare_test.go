package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// declaration is a topic or a group in the spelling of each interface.
type declaration struct {
	group      bool
	partitions int
	// before has the settings of a topic or group that exists already. Without it, that is created.
	before string
	// again creates the existing topic once more, instead of changing it.
	again bool
	// from is where a group is to start. An existing one has started at the earliest message.
	from string
	// settings is for Go and HTTP, and keys for apply. The commands get the keys as flags.
	settings, keys string
	// kafka is also given to the others, as Kafka configs. The Kafka port takes part unless there are settings.
	kafka map[string]string

	// want has the stored settings, or refusal a part of the error.
	want, refusal string
	// differs has the interfaces that give another refusal on purpose, or that alone give one.
	differs map[string]string
}

func (d declaration) updates() bool { return d.before != "" && !d.again }

type configs = map[string]string

const (
	compacted  = `{"compact":true,"kafka":{"cleanup.policy":"compact"}}`
	oneSetting = "they are one setting"
	otherStart = "was created to start at earliest, not latest"
)

// kafkaRefusesAgain is TOPIC_ALREADY_EXISTS, which Kafka gives whatever the configs are.
var kafkaRefusesAgain = configs{"kafka": "error 36:"}

var declarationTable = []declaration{
	{partitions: 3, want: `{}`},
	{
		settings: `"durability":"local","index":true,"retention_ms":60000,"retention_unread":"delete"`,
		keys:     `"durability":"local","index":true,"retention":"1m","retention-unread":"delete"`,
		want:     `{"durability":"local","index":true,"retention_ms":60000,"retention_unread":"delete"}`,
	},
	{kafka: configs{"cleanup.policy": "compact"}, want: compacted},
	{settings: `"compact":true`, keys: `"compact":true`, kafka: configs{"cleanup.policy": "compact"}, want: compacted},
	{
		kafka: configs{"cleanup.policy": "compact, delete", "retention.ms": "5000", "retention.bytes": "-1"},
		want:  `{"compact":true,"kafka":{"cleanup.policy":"compact,delete","retention.bytes":"-1"},"retention_ms":5000}`,
	},
	{
		before: compacted, kafka: configs{"cleanup.policy": "delete"},
		want: `{"compact":false,"kafka":{"cleanup.policy":"delete"}}`,
	},
	{
		before: `{"retention_ms":5000,"retention_unread":"delete"}`, kafka: configs{"retention.ms": "-1"},
		want: `{"kafka":{"retention.ms":"-1"}}`,
	},
	{
		before: `{}`, kafka: configs{"cleanup.policy": "compact"}, want: compacted,
		differs: configs{"apply": "would remove messages"},
	},
	{
		before: `{}`, settings: `"durability":"local"`, keys: `"durability":"local"`, want: `{"durability":"local"}`,
		differs: configs{"apply": "a failover can lose it: if you want that, set --durability"},
	},
	{
		before: `{"durability":"memory"}`, settings: `"durability":"local"`, keys: `"durability":"local"`,
		want: `{"durability":"local"}`,
	},
	{
		settings: `"compact_max_lag_ms":90000000`, keys: `"compact-max-lag":"25h"`,
		want: `{"kafka":{"max.compaction.lag.ms":"90000000"}}`,
	},
	{kafka: configs{"max.compaction.lag.ms": "90000000"}, want: `{"kafka":{"max.compaction.lag.ms":"90000000"}}`},
	{
		before: compacted, again: true, want: compacted, differs: kafkaRefusesAgain,
		kafka: configs{"cleanup.policy": "compact", "retention.ms": "-1", "delete.retention.ms": "86400000"},
	},

	{
		before: `{"kafka":{"segment.ms":"5"}}`, again: true, kafka: configs{"segment.ms": "6"},
		refusal: "does not have segment.ms=6", differs: kafkaRefusesAgain,
	},
	{
		before: compacted, again: true, kafka: configs{"cleanup.policy": "delete"},
		refusal: "does not have cleanup.policy=delete", differs: kafkaRefusesAgain,
	},
	{
		before: `{"retention_ms":5000}`, again: true, kafka: configs{"retention.ms": "-1"},
		refusal: "does not have retention.ms=-1", differs: kafkaRefusesAgain,
	},
	{
		before: compacted, again: true, settings: `"compact_min_lag_ms":60000`, keys: `"compact-min-lag":"1m"`,
		refusal: "does not have min.compaction.lag.ms=60000",
	},
	{partitions: 65535, refusal: "65534"},
	{kafka: configs{"retention.mss": "5000"}, refusal: `did you mean "retention.ms"`},
	{before: `{}`, kafka: configs{"retention.ms": "soon"}, refusal: `retention.ms is "soon"`},
	{kafka: configs{"min.compaction.lag.ms": "9", "max.compaction.lag.ms": "5"}, refusal: "which is above"},
	{settings: `"retention_ms":5`, keys: `"retention":"5ms"`, refusal: "retention_ms is 5"},
	{settings: `"retention_unread":"delete"`, keys: `"retention-unread":"delete"`, refusal: "needs retention_ms"},
	{settings: `"max_key_bytes":9`, keys: `"max-key-bytes":9`, refusal: "max_key_bytes is 9"},
	{settings: `"compact":true`, keys: `"compact":true`, kafka: configs{"cleanup.policy": "delete"}, refusal: oneSetting},
	{settings: `"retention_bytes":0`, keys: `"retention-bytes":0`, kafka: configs{"retention.bytes": "9"},
		refusal: oneSetting},
	{
		before: `{}`, settings: `"retention_ms":5000`, keys: `"retention":"5s"`, kafka: configs{"retention.ms": "-1"},
		refusal: oneSetting,
	},
	{
		settings: `"compact_tombstone_ms":1000`, keys: `"compact-tombstone":"1s"`,
		kafka: configs{"delete.retention.ms": "2000"}, refusal: oneSetting,
	},

	{
		group: true, settings: `"shared":true,"ordered":true,"max_in_flight":3,"retry":[1000,2000],"tags":["a"]`,
		keys: `"shared":true,"ordered":true,"max-in-flight":3,"retry":"1s,2s","tags":"a"`,
		want: `{"max_in_flight":3,"ordered":true,"retry":[1000,2000],"shared":true,"tags":["a"]}`,
	},
	{group: true, from: "latest", settings: `"shared":true`, keys: `"shared":true`, want: `{"shared":true}`},
	{group: true, before: `{}`, from: "earliest", settings: `"shared":true`, keys: `"shared":true`, want: `{"shared":true}`},
	{
		// For Go and apply, the start is by definition only that of a new group.
		group: true, before: `{}`, from: "latest", settings: `"shared":true`, keys: `"shared":true`,
		want: `{"shared":true}`, differs: configs{"commands": otherStart, "http": otherStart},
	},
	{group: true, settings: `"lease_ms":1`, keys: `"lease":"1ms"`, refusal: "lease_ms is 1"},
	{group: true, settings: `"max_in_flight":3`, keys: `"max-in-flight":3`, refusal: "only a shared group"},
	{group: true, settings: `"tags":["*"]`, keys: `"tags":"*"`, refusal: "must match exactly"},
	{group: true, settings: `"tags":["a"," b"]`, keys: `"tags":"a, b"`, refusal: `tags has " b"`},
	{group: true, settings: `"broadcast":true,"ordered":true`, keys: `"broadcast":true,"ordered":true`, refusal: "no retries"},
}

// interfaces declares topics and groups in one broker. A group has the name of its topic.
type interfaces struct {
	t      *testing.T
	daemon *harness.Daemon
	native *client.Client
	kafka  *kgo.Client
}

func TestDeclarations_AreTheSameThroughEveryInterface(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Kafka: true})
	f.AwaitFeatures()
	kafka, err := kgo.NewClient(kgo.SeedBrokers(f.KafkaAddrs()))
	harness.Check(t, err)
	defer kafka.Close()
	via := interfaces{t, f.Broker(), site.Dial(t, f.Addrs()), kafka}
	for i, d := range declarationTable {
		for way, declare := range map[string]func(string, declaration) error{
			"go": via.goClient, "commands": via.commands, "apply": via.apply, "http": via.http, "kafka": via.kafkaAdmin,
		} {
			if (way == "kafka" && d.settings != "") || (way == "apply" && d.again) { // apply would change the topic
				continue
			}
			name := fmt.Sprint(way, i)
			via.prepare(name, d)
			err := declare(name, d)
			if refusal := cmp.Or(d.differs[way], d.refusal); refusal != "" || err != nil {
				if refusal == "" || err == nil || !strings.Contains(err.Error(), refusal) {
					t.Errorf("%s: got %v, want the refusal %q", name, err, refusal)
				}
			} else if got := via.stored(name, d, way == "kafka" && d.before == ""); got != d.want {
				t.Errorf("%s has %s, want %s", name, got, d.want)
			}
		}
	}
}

// prepare creates what exists before a declaration.
func (v interfaces) prepare(name string, d declaration) {
	var err error
	switch ctx, before := v.t.Context(), []byte(d.before); {
	case d.group:
		_, err = v.native.Declare(ctx, name, client.DeclareOptions{})
		if err == nil && d.before != "" {
			_, err = v.native.DeclareGroup(ctx, name, name, client.GroupOptions{Settings: before})
		}
	case d.before != "":
		_, err = v.native.Declare(ctx, name, client.DeclareOptions{Settings: before})
	}
	harness.Check(v.t, err)
}

// stored returns the settings of a topic or group. A topic that Kafka's port has created differs on purpose in two of
// them, which stored checks and leaves out.
func (v interfaces) stored(name string, d declaration, createdByKafka bool) string {
	if d.group {
		text, err := v.native.GroupSettings(v.t.Context(), name, name)
		harness.Check(v.t, err)
		return string(text)
	}
	topic, err := v.native.Lookup(v.t.Context(), name)
	if err != nil || (d.partitions != 0 && int(topic.Partitions) != d.partitions) {
		v.t.Errorf("%s: %+v, %v", name, topic, err)
	}
	text, err := v.native.TopicSettings(v.t.Context(), name)
	harness.Check(v.t, err)
	if !createdByKafka {
		return string(text)
	}
	settings := object(v.t, string(text[1:len(text)-1]))
	for key, want := range (configs{"key_hash": `"murmur2"`, "max_key_bytes": "65535"}) {
		if string(settings[key]) != want {
			v.t.Errorf("%s has %s, want %s=%s", name, text, key, want)
		}
		delete(settings, key)
	}
	return string(encode(v.t, settings))
}

// object parses the members of a JSON object.
func object(t *testing.T, members string) (parsed map[string]json.RawMessage) {
	harness.Check(t, json.Unmarshal([]byte("{"+members+"}"), &parsed))
	return parsed
}

func encode(t *testing.T, value any) json.RawMessage {
	text, err := json.Marshal(value)
	harness.Check(t, err)
	return text
}

func (v interfaces) settingsJSON(d declaration) json.RawMessage {
	settings := object(v.t, d.settings)
	if d.kafka != nil {
		settings["kafka"] = encode(v.t, d.kafka)
	}
	return encode(v.t, settings)
}

func (v interfaces) flags(d declaration) map[string]json.RawMessage {
	flags := object(v.t, d.keys)
	if d.from != "" {
		flags["from"] = encode(v.t, d.from)
	}
	return flags
}

func (v interfaces) goClient(name string, d declaration) (err error) {
	switch ctx, settings := v.t.Context(), v.settingsJSON(d); {
	case d.group:
		opts := client.GroupOptions{Settings: settings}
		if d.from == "latest" {
			opts.Start = client.StartLatest
		}
		_, err = v.native.DeclareGroup(ctx, name, name, opts)
	case d.updates():
		err = v.native.UpdateTopic(ctx, name, settings)
	default:
		_, err = v.native.Declare(ctx, name, client.DeclareOptions{Partitions: uint16(d.partitions), Settings: settings})
	}
	return err
}

func (v interfaces) run(args ...string) error {
	if _, said, code := runAny(v.t, v.daemon, "", args...); code != 0 {
		return errors.New(said)
	}
	return nil
}

func (v interfaces) commands(name string, d declaration) error {
	args := []string{"topics", "create", name, fmt.Sprint("--partitions=", d.partitions)}
	if d.group {
		args = []string{"groups", "create", name, "--topic", name}
	} else if d.updates() {
		args = []string{"topics", "update", name}
	}
	for key, value := range v.flags(d) {
		args = append(args, "--"+key+"="+strings.Trim(string(value), `"`))
	}
	for config, value := range d.kafka {
		args = append(args, "--kafka-config", config+"="+value)
	}
	return v.run(args...)
}

// apply also checks that --check predicts the result, unless that depends on an existing topic, and that
// --dry-run always does.
func (v interfaces) apply(name string, d declaration) error {
	topic := object(v.t, fmt.Sprintf(`"partitions": %d, "kafka-config": {}`, d.partitions))
	if d.group {
		topic["groups"] = fmt.Appendf(nil, `{%q: %s}`, name, encode(v.t, v.flags(d)))
	} else {
		maps.Copy(topic, object(v.t, d.keys))
	}
	if d.kafka != nil {
		topic["kafka-config"] = encode(v.t, d.kafka)
	}
	file := declarations(v.t, fmt.Sprintf("%q: %s", name, encode(v.t, topic)))
	predicted, dryRun, err := v.run("apply", "--check", file), v.run("apply", "--dry-run", file), v.run("apply", file)
	if firstLine(dryRun) != firstLine(err) {
		v.t.Errorf("%s: --dry-run says %v, and apply %v", name, dryRun, err)
	}
	if (d.differs["apply"] == "" || d.before == "") && firstLine(predicted) != firstLine(err) {
		v.t.Errorf("%s: --check says %v, and apply %v", name, predicted, err)
	}
	return err
}

func firstLine(err error) string {
	line, _, _ := strings.Cut(fmt.Sprint(err), "\n")
	return line
}

func (v interfaces) http(name string, d declaration) error {
	method, path, body := http.MethodPut, "/api/v1/topics/"+name, map[string]any{"settings": v.settingsJSON(d)}
	switch {
	case d.group:
		path += "/groups/" + name
		if d.from != "" {
			body["start"] = d.from
		}
	case d.updates():
		method = http.MethodPatch
	default:
		body["partitions"] = d.partitions
	}
	req, err := http.NewRequestWithContext(v.t.Context(), method, "http://"+v.daemon.AdminAddr+path,
		strings.NewReader(string(encode(v.t, body))))
	harness.Check(v.t, err)
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	harness.Check(v.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusBadRequest {
		err = errors.New(strings.ReplaceAll(string(text), `\"`, `"`))
	}
	return err
}

// kafkaAdmin also checks that validate_only predicts the result. Had it changed anything, a creation would then fail.
func (v interfaces) kafkaAdmin(name string, d declaration) error {
	predicted, err := v.kafkaRequest(name, d, true), v.kafkaRequest(name, d, false)
	if firstLine(predicted) != firstLine(err) {
		v.t.Errorf("%s: validate_only says %v, and the request %v", name, predicted, err)
	}
	return err
}

func (v interfaces) kafkaRequest(name string, d declaration, validateOnly bool) error {
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: int32(cmp.Or(d.partitions, -1)), ReplicationFactor: -1}
	change := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name}
	for config, value := range d.kafka {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: config, Value: &value})
		change.Configs = append(change.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: config, Value: &value})
	}
	if d.updates() {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Resources, req.ValidateOnly = append(req.Resources, change), validateOnly
		resp, err := req.RequestWith(v.t.Context(), v.kafka)
		harness.Check(v.t, err)
		return kafkaError(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics, req.ValidateOnly = append(req.Topics, topic), validateOnly
	resp, err := req.RequestWith(v.t.Context(), v.kafka)
	harness.Check(v.t, err)
	return kafkaError(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
}

func kafkaError(code int16, message *string) error {
	if code == 0 {
		return nil
	}
	return fmt.Errorf("error %d: %s", code, *cmp.Or(message, new("")))
}

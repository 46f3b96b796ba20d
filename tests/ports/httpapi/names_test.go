package httpapi

import (
	"encoding/binary"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestSizes_EveryNodeReportsThemWithinTheCallersGrants(t *testing.T) {
	t.Parallel()
	users := authFile(t, map[string]grants{"root": allGrants, "clerk": {"publish": {"small"}}})
	c := site.Start(t, site.Options{Nodes: 3, Config: map[string]any{"auth_file": users}})
	api := callerOf(t, c.Node(0), "root")
	const size, group = 100_000, "topics/large/groups/g"
	for topic, value := range map[string]string{"large": strings.Repeat("x", size), "small": "x"} {
		api.ok("PUT topics/"+topic, `{"partitions":1}`)
		api.ok("POST topics/"+topic+"/messages", `{"messages":[{"value":"`+value+`"},{"value":"`+value+`"}]}`)
	}
	api.ok("PUT "+group, "")
	api.ok("POST "+group+"/nack?then=dead-letter", api.eventually("POST "+group+"/receive", "messages.#=1").receipt())
	between := func(what, figure string, least, most float64) {
		t.Helper()
		if n, err := strconv.ParseFloat(figure, 64); err != nil || n < least || n > most {
			t.Errorf("%s: %q bytes, want %v to %v", what, figure, least, most)
		}
	}
	const padding = 16 << 10
	for i := range 3 {
		api := callerOf(t, c.Node(i), "root")
		r := api.eventually("GET /topics", "0.name=$dlq.g", "0.messages=1", "1.messages=2", "2.messages=2")
		between("the dead letters", r.get("0.disk_bytes"), size, size+padding)
		between("large", r.get("1.disk_bytes"), 2*size, 2*size+padding)
		between("small", api.ok("GET topics/small", "", "messages=2").get("disk_bytes"), 1, padding)
		_, metric, _ := strings.Cut(api.ok("GET /metrics", "").body, `mortarmq_topic_disk_bytes{topic="large"} `)
		metric, _, _ = strings.Cut(metric, "\n")
		between("the metric", metric, 2*size, 2*size+padding)
		between("the total", api.eventually("GET cluster", "totals.messages=5").get("totals.disk_bytes"),
			3*size, 3*size+3*padding)
		between("the free space", api.ok("GET cluster", "", "totals.open_dead_letters=1").get("disk_free_bytes"),
			1, 1<<62)
		clerks := callerOf(t, c.Node(i), "clerk").ok("GET cluster", "", "totals.messages=2", "totals.open_dead_letters=0")
		between("the clerk's total", clerks.get("totals.disk_bytes"), 1, padding)
	}
}

func TestSizes_OfASpreadTopicAreSummed(t *testing.T) {
	t.Parallel()
	api := callerOf(t, startSpread(t)[0].Broker, "root")
	const size = 100_000
	for _, partition := range []string{"1", "2"} {
		api.ok("POST topics/orders/messages",
			`{"partition":`+partition+`,"messages":[{"value":"`+strings.Repeat("x", size)+`"}]}`)
	}
	r := api.eventually("GET topics", "topics.0.messages=2")
	if n, _ := strconv.Atoi(r.get("topics.0.disk_bytes")); n < 2*size || n > 3*size {
		t.Error(r.body)
	}
}

func TestNames_ConnectionsAndMembersShowTheClientAndTheUser(t *testing.T) {
	t.Parallel()
	config := site.Config{"auth_file": authFile(t, map[string]grants{"root": allGrants, "ann": allGrants})}
	f := site.Start(t, site.Options{Config: config, Kafka: true})
	f.CleanStop = true
	d := f.Broker()
	api := callerOf(t, d, "root")
	api.ok("PUT topics/jobs", "")

	host, err := os.Hostname()
	check(t, err)
	for group, c := range map[string]struct {
		options []client.Option
		want    string
	}{
		"default": {nil, filepath.Base(os.Args[0]) + "@" + host},
		"named":   {[]client.Option{client.WithName("billing\x1b[2J\n2")}, "billing\uFFFD[2J\uFFFD2"},
		"long":    {[]client.Option{client.WithName(strings.Repeat("n", 300))}, strings.Repeat("n", 128)},
		"unnamed": {[]client.Option{client.WithName("")}, ""},
	} {
		mq, err := client.Dial(t.Context(), d.ClientAddr, append(c.options, client.WithToken("ann"))...)
		check(t, err)
		defer mq.Close()
		_, err = mq.NewConsumer(t.Context(), "jobs", group, client.ConsumerOptions{})
		check(t, err)
		api.eventually("GET topics/jobs/groups/"+group, "members.0.client="+c.want, "members.0.user=ann")
	}
	api.ok("GET connections?contains=billing", "", "connections.0.user=ann", "connections.0.transport=tcp")

	script := callerOf(t, d, "ann")
	script.header = map[string]string{"User-Agent": "nightly-export/1.2"}
	script.ok("PUT topics/jobs/groups/http", "")
	script.ok("POST topics/jobs/messages", `{"messages":[{"value":"a"}]}`)
	script.eventually("POST topics/jobs/groups/http/receive?lease_ms=600000", "messages.#=1")
	api.eventually("GET topics/jobs/groups/http", "members.0.client=nightly-export/1.2", "members.0.user=ann")

	kafka, err := net.Dial("tcp", d.KafkaAddr)
	check(t, err)
	defer kafka.Close()
	check(t, kafka.SetDeadline(time.Now().Add(await.Limit)))
	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID("stream\napp"))
	for _, request := range []kmsg.Request{
		&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"},
		&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00ann\x00ann")},
		&kmsg.JoinGroupRequest{
			Group: "k", SessionTimeoutMillis: 60_000, ProtocolType: "test",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "any"}},
		},
	} {
		_, err := kafka.Write(formatter.AppendRequest(nil, request, 1))
		check(t, err)
		var size uint32
		check(t, binary.Read(kafka, binary.BigEndian, &size))
		_, err = io.CopyN(io.Discard, kafka, int64(size))
		check(t, err)
	}
	r := api.ok("GET connections?contains=stream", "", "total=1", "connections.0.client=stream\uFFFDapp",
		"connections.0.user=ann", "connections.0.transport=kafka")
	if r.has("connections.0.bytes_in=0") || r.has("connections.0.bytes_out=0") {
		t.Error(r.body)
	}
	api.eventually("GET /stats?group=k", "kafka_groups.0.members.0.user=ann")
	r = api.eventually("GET cluster", "listeners.kafka=1", "listeners.websocket=0", "listeners.rocketmq=0")
	if r.has("listeners.native=0") || r.has("listeners.http=0") {
		t.Error(r.body)
	}
}

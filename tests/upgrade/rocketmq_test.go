package upgrade

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// A rocketCall is a method, the status that it gets from the release, and its request as the fields of a JSON object.
// RECEIPT, RECALL and TXN stand for the last receipt handle, recall handle and transaction id received.
type rocketCall struct{ method, status, request string }

const (
	rocketTopic     = `"topic":{"name":"orders"}`
	rocketGroup     = `"group":{"name":"billing"}`
	rocketBoth      = rocketTopic + "," + rocketGroup
	rocketEndpoints = `"endpoints":{"scheme":"IPv4","addresses":[{"host":"127.0.0.1","port":1}]}`
	rocketAck       = rocketBoth + `,"entries":[{"receiptHandle":RECEIPT}]`
	rocketEnd       = rocketTopic + `,"transactionId":TXN,"resolution":`
)

func rocketSend(status, properties string) rocketCall {
	return rocketCall{"SendMessage", status, `"messages":[{` + rocketTopic + `,"body":"Ym9keQ==",
		"userProperties":{"trace":"7f"},
		"systemProperties":{"bornTimestamp":"2026-01-01T00:00:00Z",` + properties + `}}]`}
}

func rocketReceive(status, filter string) rocketCall {
	return rocketCall{"ReceiveMessage", status, rocketGroup + `,"messageQueue":{` + rocketTopic + `},"batchSize":1,
		"invisibleDuration":"3600s","longPollingTimeout":"60s",
		"filterExpression":{"expression":"*","type":"` + filter + `"}`}
}

// rocketWrites leaves a group with one message acknowledged and two waiting, and a prepared transaction.
var rocketWrites = []rocketCall{
	{"QueryRoute", "OK", rocketTopic + "," + rocketEndpoints},
	{"QueryRoute", "TOPIC_NOT_FOUND", `"topic":{"name":"missing"},` + rocketEndpoints},
	{"Heartbeat", "OK", rocketGroup},
	rocketSend("OK", `"messageId":"first","messageType":"NORMAL"`),
	rocketReceive("OK", "TAG"),
	{"AckMessage", "OK", rocketAck},
	rocketSend("OK", `"messageId":"full","messageType":"NORMAL","tag":"paid","keys":["a","b"],"traceContext":"00-7f"`),
	rocketSend("OK", `"messageId":"fifo","messageType":"FIFO","messageGroup":"alice"`),
	rocketSend("ILLEGAL_DELIVERY_TIME",
		`"messageId":"x","messageType":"DELAY","deliveryTimestamp":"2200-01-01T00:00:00Z"`),
	rocketSend("OK", `"messageId":"prepared","messageType":"TRANSACTION"`),
}

// rocketReads finishes what rocketWrites has left.
var rocketReads = []rocketCall{
	{"QueryAssignment", "OK", rocketBoth + "," + rocketEndpoints},
	rocketReceive("ILLEGAL_FILTER_EXPRESSION", "SQL"),
	rocketReceive("OK", "TAG"),
	{"ChangeInvisibleDuration", "OK", rocketBoth + `,"receiptHandle":RECEIPT,"invisibleDuration":"600s"`},
	{"AckMessage", "OK", rocketAck},
	{"AckMessage", "INVALID_RECEIPT_HANDLE", rocketAck},
	rocketReceive("OK", "TAG"),
	{"ForwardMessageToDeadLetterQueue", "OK", rocketBoth + `,"receiptHandle":RECEIPT`},
	{"EndTransaction", "OK", rocketEnd + `"COMMIT"`},
	{"EndTransaction", "PRECONDITION_FAILED", rocketEnd + `"ROLLBACK"`},
	rocketReceive("OK", "TAG"),
	{"AckMessage", "OK", rocketAck},
	{"Telemetry", "OK", `"settings":{"clientType":"PRODUCER","publishing":{"topics":[{"name":"orders"}]}}`},
	{"Telemetry", "OK", `"settings":{"clientType":"PUSH_CONSUMER",
		"subscription":{` + rocketGroup + `,"subscriptions":[{` + rocketTopic + `}]}}`},
	{"NotifyClientTermination", "OK", rocketGroup},
}

// Applications store recall handles, so each version must take those of the other.
func TestRocketMQ_RecallsAMessageByTheOtherVersionsHandle(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		c := &rocketClient{deployment: release.deploy(t, standalone, release), seen: surface{}}
		c.wantAPI(`PUT /topics/orders {"partitions":1}`)
		due := time.Now().Add(24 * time.Hour).Format(time.RFC3339)
		for i, next := range []*version{current, release} {
			// Each message needs its own id, or the second would count as a resend of the first.
			send := rocketSend("OK",
				fmt.Sprintf(`"messageId":"reminder%d","messageType":"DELAY","deliveryTimestamp":%q`, i, due))
			c.run("send", []rocketCall{send})
			c.killAll()
			c.startAll(next)
			c.run("recall", []rocketCall{{"RecallMessage", "OK", rocketTopic + `,"recallHandle":RECALL`}})
			c.wantAPI(fmt.Sprintf("PUT /topics/orders/groups/g%d {}", i))
			c.wantAPI(fmt.Sprintf("GET /topics/orders/partitions/0/messages/%d/trace", i+1), `"state":"cancelled"`)
		}
	})
}

func TestRocketMQ_KeepsItsResponsesThroughUpgradeAndRollback(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		run := func(writer, reader *version) surface {
			c := &rocketClient{deployment: release.deploy(t, standalone, release), seen: surface{}}
			defer c.killAll()
			c.cli(release, "topics create orders --partitions 1").output(t)
			if writer != release { // the release has created the data, so that it stays at that feature level
				c.restart(0, writer)
			}
			c.run("write", rocketWrites)
			c.killAll()
			c.startAll(reader)
			c.run("read", rocketReads)
			c.awaitGroup("orders", "billing", 3, 1)
			for _, command := range []string{"sub orders --exit-empty", "groups describe billing --settings"} {
				c.seen.addOutput(command, c.cli(release, "--json "+command).output(t), nil)
			}
			return c.seen
		}
		released := run(release, release)
		release.compareInterface(t, released, run(release, current), 250)
		release.compareInterface(t, released, run(current, release), 250)
	})
}

// A rocketClient records the responses to its calls.
type rocketClient struct {
	*deployment
	seen                         surface
	receipt, recall, transaction string
}

var (
	receiptHandle = regexp.MustCompile(`"receiptHandle":\s*("[^"]+")`)
	recallHandle  = regexp.MustCompile(`"recallHandle":\s*("[^"]+")`)
	transactionID = regexp.MustCompile(`"transactionId":\s*("[^"]+")`)
)

func (c *rocketClient) run(name string, calls []rocketCall) {
	conn, err := grpc.NewClient("passthrough:///"+c.Nodes[0].RocketMQAddr,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	check(c.t, err)
	defer conn.Close()
	volatile := []string{"receiptHandle", "transactionId", "storeTimestamp", "deliveryTimestamp", "message"}
	for i, call := range calls {
		step, responses := fmt.Sprint("RocketMQ ", name, " ", i, " ", call.method), c.call(conn, call)
		if !strings.Contains(responses, `"`+call.status+`"`) {
			c.t.Fatalf("%s on %s: got %s, want %s", step, c.launched.name, responses, call.status)
		}
		if m := receiptHandle.FindStringSubmatch(responses); m != nil {
			c.receipt = m[1]
		}
		if m := recallHandle.FindStringSubmatch(responses); m != nil {
			c.recall = m[1]
		}
		if m := transactionID.FindStringSubmatch(responses); m != nil {
			c.transaction = m[1]
		}
		c.seen.addJSON(step, responses, func(field string) bool { return slices.Contains(volatile, field) })
	}
}

// call returns the responses to one request as a stream of JSON documents.
func (c *rocketClient) call(conn *grpc.ClientConn, call rocketCall) string {
	t := c.t
	service := pb.File_apache_rocketmq_v2_service_proto.Services().ByName("MessagingService")
	method := service.Methods().ByName(protoreflect.Name(call.method))
	request := dynamicpb.NewMessage(method.Input())
	fields := strings.NewReplacer("RECEIPT", c.receipt, "RECALL", c.recall, "TXN", c.transaction).Replace(call.request)
	check(t, protojson.Unmarshal([]byte("{"+fields+"}"), request))

	stream, err := conn.NewStream(metadata.AppendToOutgoingContext(bounded(t), "x-mq-client-id", "upgrade"),
		&grpc.StreamDesc{ServerStreams: true, ClientStreams: method.IsStreamingClient()},
		fmt.Sprintf("/%s/%s", service.FullName(), call.method))
	check(t, err)
	check(t, stream.SendMsg(request))
	var responses strings.Builder
	for {
		response := dynamicpb.NewMessage(method.Output())
		err := stream.RecvMsg(response)
		if errors.Is(err, io.EOF) {
			return responses.String()
		}
		check(t, err)
		responses.WriteString(protojson.MarshalOptions{EmitDefaultValues: true}.Format(response))
		if method.IsStreamingClient() { // such a stream stays open
			return responses.String()
		}
	}
}

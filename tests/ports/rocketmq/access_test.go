package rocketmq

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

type grants = map[string][]string

var users = map[string]grants{
	"root":      {"publish": {"*"}, "consume": {"*"}, "admin": {"*"}},
	"nothing":   {},
	"elsewhere": {"publish": {"other"}, "consume": {"other"}, "admin": {"other"}},
	"publisher": {"publish": {"jobs"}},
	"plain":     {"publish": {"jobs"}, "groups": {"another"}},
	"consumer":  {"consume": {"jobs"}, "groups": {"*"}},
	"newcomer":  {"consume": {"jobs"}},
	"narrow":    {"consume": {"jobs"}, "groups": {"another"}},
	"letters":   {"consume": {"$dlq.workers"}, "groups": {"g"}},
	"admin":     {"admin": {"jobs"}},
}

// writeAuthFile gives each user its name as its token.
func writeAuthFile(t *testing.T, path string, users map[string]grants) string {
	t.Helper()
	var list []map[string]any
	for name, granted := range users {
		user := map[string]any{"name": name, "token_digests": []string{fmt.Sprintf("%x", sha256.Sum256([]byte(name)))}}
		for kind, patterns := range granted {
			user[kind] = patterns
		}
		list = append(list, user)
	}
	text, err := json.Marshal(map[string]any{"users": list})
	check(t, err)
	check(t, os.WriteFile(path+".new", text, 0o600))
	check(t, os.Rename(path+".new", path))
	return path
}

func startWithUsers(t *testing.T) (b *broker, authFile string) {
	authFile = writeAuthFile(t, filepath.Join(t.TempDir(), "auth.json"), users)
	return start(t, map[string]any{"auth_file": authFile}), authFile
}

const everyone = "nothing elsewhere publisher plain consumer newcomer narrow letters admin"

// calls has every call with the users, besides root, that may make it, and the code that they get.
var calls = []struct {
	name, allowed string
	code          pb.Code
	call          func(*peer) *pb.Status
}{
	{"QueryRoute", "publisher plain consumer newcomer narrow admin", pb.Code_OK, (*peer).route},
	{"QueryRoute of dead letters", "letters", pb.Code_OK, func(p *peer) *pb.Status {
		return p.on("%DLQ%workers", "g").route()
	}},
	{"QueryAssignment", "consumer", pb.Code_OK, func(p *peer) *pb.Status {
		return p.status(p.QueryAssignment(p.ctx, p.assignmentRequest()))
	}},
	{"SendMessage", "publisher plain", pb.Code_OK, func(p *peer) *pb.Status {
		return p.trySend(p.message("m")).Status
	}},
	{"SendMessage in a transaction", "publisher", pb.Code_OK, func(p *peer) *pb.Status {
		return p.trySend(p.message("m", transactional)).Status
	}},
	{"EndTransaction", "publisher", pb.Code_INVALID_TRANSACTION_ID, func(p *peer) *pb.Status {
		return p.end("x", commit)
	}},
	{"ReceiveMessage", "consumer", pb.Code_MESSAGE_NOT_FOUND, func(p *peer) *pb.Status {
		p.filter = "unused"
		return p.pollStatus()
	}},
	{"ReceiveMessage of dead letters", "letters", pb.Code_MESSAGE_NOT_FOUND, func(p *peer) *pb.Status {
		return p.on("%DLQ%workers", "g").pollStatus()
	}},
	{"AckMessage", "consumer", pb.Code_INVALID_RECEIPT_HANDLE, func(p *peer) *pb.Status { return p.ack(nil) }},
	{"ChangeInvisibleDuration", "consumer", pb.Code_INVALID_RECEIPT_HANDLE, func(p *peer) *pb.Status {
		return p.hide(nil, time.Second)
	}},
	{"ForwardMessageToDeadLetterQueue", "consumer", pb.Code_OK, func(p *peer) *pb.Status { return p.forward(nil) }},
	{"Heartbeat", everyone, pb.Code_OK, func(p *peer) *pb.Status {
		return p.status(p.Heartbeat(p.ctx, &pb.HeartbeatRequest{}))
	}},
	{"NotifyClientTermination", everyone, pb.Code_OK, func(p *peer) *pb.Status {
		return p.status(p.NotifyClientTermination(p.ctx, &pb.NotifyClientTerminationRequest{Group: p.group}))
	}},
	{"Telemetry", everyone, pb.Code_OK, func(p *peer) *pb.Status {
		_, command := p.telemetry(p.producerSettings())
		return command.Status
	}},
	{"RecallMessage", "publisher plain", pb.Code_INTERNAL_SERVER_ERROR, func(p *peer) *pb.Status {
		return p.recall("x").Status
	}},
	{"PullMessage", everyone, pb.Code_NOT_IMPLEMENTED, func(p *peer) *pb.Status {
		stream, err := p.PullMessage(p.ctx, &pb.PullMessageRequest{})
		check(p.t, err)
		return p.status(stream.Recv())
	}},
	{"UpdateOffset", everyone, pb.Code_NOT_IMPLEMENTED, func(p *peer) *pb.Status {
		return p.status(p.UpdateOffset(p.ctx, &pb.UpdateOffsetRequest{}))
	}},
	{"GetOffset", everyone, pb.Code_NOT_IMPLEMENTED, func(p *peer) *pb.Status {
		return p.status(p.GetOffset(p.ctx, &pb.GetOffsetRequest{}))
	}},
	{"QueryOffset", everyone, pb.Code_NOT_IMPLEMENTED, func(p *peer) *pb.Status {
		return p.status(p.QueryOffset(p.ctx, &pb.QueryOffsetRequest{}))
	}},
	{"SyncLiteSubscription", everyone, pb.Code_NOT_IMPLEMENTED, func(p *peer) *pb.Status {
		return p.status(p.SyncLiteSubscription(p.ctx, &pb.SyncLiteSubscriptionRequest{}))
	}},
}

func TestGrants_EveryCallNeedsItsOwn(t *testing.T) {
	b, _ := startWithUsers(t)
	native(t, b.Addrs(), "root", "jobs")
	tested := map[string]bool{}
	for _, c := range calls {
		tested[c.name] = true
		for _, token := range append(slices.Collect(maps.Keys(users)), "", "wrong") {
			code := pb.Code_FORBIDDEN
			if users[token] == nil {
				code = pb.Code_UNAUTHORIZED
			} else if token == "root" || slices.Contains(strings.Fields(c.allowed), token) {
				code = c.code
			}
			if got := c.call(dial(t, b.addr, token)); got.Code != code {
				t.Errorf("%s as %q: the status is %v, want %v", c.name, token, got, code)
			}
		}
	}
	methods := pb.File_apache_rocketmq_v2_service_proto.Services().Get(0).Methods()
	for i := range methods.Len() {
		if name := string(methods.Get(i).Name()); !tested[name] {
			t.Errorf("the table lacks %s", name)
		}
	}
	want(t, dial(t, b.addr, "root//Rocketmq").route(), pb.Code_OK) // as the Go client sends it
	want(t, dial(t, b.addr, "wrong").route(), pb.Code_UNAUTHORIZED)
	want(t, dial(t, b.addr, "nothing").route(), pb.Code_FORBIDDEN)
	await.True(t, "the audit log has the denial", func() bool {
		return strings.Contains(b.Broker().Log(), `transport=rocketmq op="RocketMQ QueryRoute" topic=jobs`)
	})
}

func TestGrants_CoverReceiptsSettingsAndChecks(t *testing.T) {
	b, _ := startWithUsers(t)
	declareGroup(t, native(t, b.Addrs(), "root", "jobs"), "jobs", "workers", quickRetries)
	narrow, plain := dial(t, b.addr, "narrow"), dial(t, b.addr, "plain")
	_, command := narrow.telemetry(narrow.consumerSettings(pb.ClientType_PUSH_CONSUMER))
	plain.telemetry(plain.producerSettings())
	if n := b.metric("sessions"); n != 0 || command.GetSettings().BackoffPolicy.MaxAttempts == 3 {
		t.Errorf("without grants there are %d sessions, and the settings are %v", n, command)
	}
	root, other := dial(t, b.addr, "root"), dial(t, b.addr, "consumer")
	root.send("job")
	m := root.expect("job", 1)
	want(t, other.ack(m), pb.Code_INVALID_RECEIPT_HANDLE)
	want(t, other.hide(m, 0), pb.Code_INVALID_RECEIPT_HANDLE)
	want(t, other.forward(m), pb.Code_OK) // and has no effect
	want(t, root.ack(m), pb.Code_OK)
}

func TestGrants_FollowTheAuthFile(t *testing.T) {
	b, file := startWithUsers(t)
	native(t, b.Addrs(), "root", "jobs")
	publisher, consumer := dial(t, b.addr, "publisher"), dial(t, b.addr, "consumer")
	stream, _ := publisher.telemetry(publisher.producerSettings())
	publisher.send("before")
	want(t, consumer.ack(consumer.expect("before", 1)), pb.Code_OK)

	writeAuthFile(t, file, map[string]grants{"root": users["root"], "consumer": {}})
	want(t, publisher.status(stream.Recv()), pb.Code_UNAUTHORIZED)
	want(t, publisher.trySend(publisher.message("refused")).Status, pb.Code_UNAUTHORIZED)
	want(t, consumer.pollStatus(), pb.Code_FORBIDDEN)

	writeAuthFile(t, file, users)
	await.Equal(t, "the publisher may send again", pb.Code_OK, func() pb.Code {
		p := dial(t, b.addr, "publisher")
		return p.trySend(p.message("after")).Status.Code
	})
	await.Equal(t, "the consumer may receive again", pb.Code_OK, func() pb.Code {
		return consumer.pollStatus().Code
	})
}

func TestTLS_FollowsTheClientPort(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	cert, key := ca.Issue("broker")
	secure := func(c *tls.Config) []grpc.DialOption {
		return []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(c)), grpc.WithAuthority("localhost")}
	}
	clients := map[string][]grpc.DialOption{
		"plain":      nil,
		"unverified": secure(&tls.Config{InsecureSkipVerify: true}),
		"verified":   secure(&tls.Config{RootCAs: ca.Pool}),
		"certified":  secure(&tls.Config{RootCAs: ca.Pool, Certificates: []tls.Certificate{ca.Pair("client")}}),
	}
	for served, config := range map[string]map[string]any{
		"plain unverified":                    nil,
		"unverified verified certified":       {"tls_cert_file": cert, "tls_key_file": key},
		"plain unverified verified certified": {"tls_cert_file": cert, "tls_key_file": key, "tls_optional": true},

		"certified": {"tls_cert_file": cert, "tls_key_file": key, "tls_client_ca_file": ca.File},
	} {
		b := startAnother(t, config)
		for name, options := range clients {
			p := dial(t, b.addr, "", options...)
			r, err := p.QueryRoute(p.ctx, &pb.QueryRouteRequest{Topic: p.topic, Endpoints: endpoints})
			reached := r.GetStatus().GetCode() == pb.Code_TOPIC_NOT_FOUND
			if reached != slices.Contains(strings.Fields(served), name) {
				t.Errorf("%v, client %s: %v, %v", config, name, r, err)
			}
		}
	}
}

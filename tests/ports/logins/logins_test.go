package logins

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/access/issuer"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestLogins_OnEveryPort(t *testing.T) {
	t.Parallel()
	r := start(t, true)
	checkExpired := r.beginExpiringSessions()
	r.checkCertificates()
	r.checkKafkaLogins()
	r.checkExternalAddresses()
	r.checkMonitorGrant()
	r.checkInvalidTokens()
	checkExpired()
	r.checkRemoval()
	r.checkNoSecrets()
}

func (r *rig) refused(what string, err error, wanted ...string) {
	r.t.Helper()
	for _, want := range wanted {
		if err == nil || !strings.Contains(err.Error(), want) {
			r.t.Errorf("%s: got %v, want an error with %q", what, err, want)
		}
	}
}

// largestToken returns a token within three bytes of the limit.
func (r *rig) largestToken() string {
	padded := func(n int) string { return r.id.Sign("shop", testissuer.Claims{"groups": strings.Repeat("x", n)}) }
	return padded((issuer.MaxTokenBytes - len(padded(0))) / 4 * 3) // base64 encodes 3 bytes as 4
}

func (r *rig) checkInvalidTokens() {
	invalid := r.id.InvalidTokens("shop")
	largest := r.largestToken()
	var ports sync.WaitGroup
	const httpFailures = "mortarmq_http_auth_failures_total"
	before := r.sum(httpFailures)
	for _, p := range r.ports() {
		if err := errors.Join(p.logIn(r.id.Sign("shop", nil)), p.logIn(largest)); err != nil {
			r.t.Errorf("%s refuses a valid token: %v", p.name, err)
		}
		ports.Go(func() {
			for _, token := range invalid {
				want := []string{p.refusal, token.Reason}
				if strings.HasSuffix(p.name, "OAUTHBEARER") && token.Defect == "expired" {
					want = []string{"EOF"} // an error code would end a client that is waiting for its issuer
				}
				r.refused(p.name+", "+token.Defect, p.logIn(token.Token), want...)
			}
		})
	}
	ports.Wait()
	await.Equal(r.t, "the API and /metrics count each refusal", float64(2*len(invalid)), func() float64 {
		return r.sum(httpFailures) - before
	})
}

func (r *rig) checkCertificates() {
	shop, addr := r.tlsAs("shop"), r.follower.ClientAddr
	_, err := site.Dial(r.t, addr, client.WithTLS(shop)).Declare(r.ctx, "native", client.DeclareOptions{})
	check(r.t, err)
	r.awaitAudit("certificate", "native")
	check(r.t, connect(r.dialWebSocket(shop, origin), ""))
	r.refused("any site's page", connect(r.dialWebSocket(shop, "https://other.example"), ""), "AUTH_FAILED",
		"tls_client_ca_file", "ws_origins")
	r.refused("a wrong token beside it", connect(r.dialTLS(addr, shop), "PLANTED"), "AUTH_FAILED")
	r.refused("no user's certificate", connect(r.dialTLS(addr, r.tls), ""), "belongs to no user")
	r.refused("the same over Kafka", askKafka(r.dialTLS(r.follower.KafkaAddr, r.tls), new(kmsg.MetadataRequest)), "")

	// A follower presents its own certificate to the leader, and that is root's.
	r.refused("HTTP without a token", r.http("", "PUT", "/api/v1/topics/t", "{}", nil), "status 401")
	route := &pb.QueryRouteRequest{Topic: &pb.Resource{Name: "native"}}
	r.refused("RocketMQ without one", statusOf(r.rocketMQ(shop).QueryRoute(r.accessKey(""), route)), "UNAUTHORIZED")
}

func (r *rig) awaitAudit(kind, topic string) {
	record := regexp.MustCompile(`audit.change user=shop .* login=` + kind + ` subject=\S*shop.* topic=` + topic + `\b`)
	await.True(r.t, "the leader logs "+record.String(), func() bool {
		return record.MatchString(r.log(r.Nodes[r.Leader()]))
	})
}

// checkKafkaLogins has the follower forward a change for each kind of login. SASL overrides root's certificate.
func (r *rig) checkKafkaLogins() {
	addr, auth := r.follower.KafkaAddr, scram.Auth{User: "shop", Pass: password}
	bearer, root := oauth.Auth{Token: r.id.Sign("shop", nil)}.AsMechanism(), r.tls.Clone()
	root.Certificates = r.nodeCertificate
	unframed := kversion.Stable()
	unframed.SetMaxKeyVersion(int16(kmsg.SASLHandshake), 0)
	for topic, c := range map[string]*kgo.Client{
		"certificate": r.kafka(addr, r.tlsAs("shop")),
		"oidc":        r.kafka(addr, root, kgo.SASL(bearer)),
		"scram_256":   r.kafka(addr, r.tls, kgo.SASL(auth.AsSha256Mechanism()), kgo.MaxVersions(unframed)),
		"scram_512":   r.kafka(addr, root, kgo.SASL(auth.AsSha512Mechanism())),
	} {
		create := kmsg.NewPtrCreateTopicsRequest()
		create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 1, ReplicationFactor: -1}}
		resp, err := create.RequestWith(r.ctx, c.SeedBrokers()[0])
		check(r.t, err)
		check(r.t, kerr.ErrorForCode(resp.Topics[0].ErrorCode))
		check(r.t, c.ProduceSync(r.ctx, &kgo.Record{Topic: topic, Value: []byte("x")}).FirstErr())
		kind, _, _ := strings.Cut(topic, "_")
		r.awaitAudit(kind, topic)
	}
	for _, wrong := range []scram.Auth{{User: "shop", Pass: "PLANTED"}, {User: "PLANTED", Pass: password}} {
		r.refused("SCRAM", r.pingKafka(addr, wrong.AsSha512Mechanism()), "the user name or the password is wrong")
	}
}

func (r *rig) checkExternalAddresses() {
	shop := r.tlsAs("shop")
	for _, network := range [][]string{r.external, strings.Split(r.KafkaAddrs(), ",")} {
		for _, addr := range network {
			want := func(id int32, host string, port int32) {
				if got := fmt.Sprint(host, ":", port); got != network[id] {
					r.t.Errorf("%s says that node %d is at %s, want %s", addr, id, got, network[id])
				}
			}
			for _, versions := range []*kversion.Versions{kversion.V2_1_0(), kversion.Stable()} {
				node := r.kafka(addr, shop, kgo.MaxVersions(versions)).SeedBrokers()[0]
				metadata, err := new(kmsg.MetadataRequest).RequestWith(r.ctx, node)
				if err != nil || len(metadata.Brokers) == 0 || len(metadata.Topics) == 0 {
					r.t.Fatalf("%s: got %+v, %v", addr, metadata, err)
				}
				for _, b := range metadata.Brokers {
					want(b.NodeID, b.Host, b.Port)
				}
			}
			node := r.kafka(addr, shop).SeedBrokers()[0]
			cluster, err := kmsg.NewPtrDescribeClusterRequest().RequestWith(r.ctx, node)
			check(r.t, err)
			want(cluster.Brokers[0].NodeID, cluster.Brokers[0].Host, cluster.Brokers[0].Port)
			found, err := (&kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{"g"}}).RequestWith(r.ctx, node)
			check(r.t, err)
			want(found.Coordinators[0].NodeID, found.Coordinators[0].Host, found.Coordinators[0].Port)
		}
	}
}

func (r *rig) checkMonitorGrant() {
	token := r.id.Sign("prometheus", nil)
	check(r.t, r.http(token, "GET", "/metrics", "", nil))
	for _, path := range []string{"/debug/pprof/heap", "/debug/settings", "/api/v1/topics/oidc/messages"} {
		r.refused(path, r.http(token, "GET", path, "", nil), "status 403")
	}
	var stats any
	leader := *r
	leader.follower = r.Nodes[r.Leader()]
	err := leader.http(token, "GET", "/stats?topic=scram_512", "", &stats)
	if !strings.Contains(fmt.Sprint(stats), "scram_512") {
		r.t.Errorf("the statistics lack a topic: %v, %v", stats, err)
	}
}

// askKafka sends a request of a version without tagged fields. Unlike a client, it never reconnects or renews.
func askKafka(nc net.Conn, req kmsg.Request) error {
	var size uint32
	_, err := nc.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1))
	if err = errors.Join(err, binary.Read(nc, binary.BigEndian, &size)); err != nil {
		return err
	}
	frame, resp := make([]byte, size), req.ResponseKind()
	_, err = io.ReadFull(nc, frame)
	err = errors.Join(err, resp.ReadFrom(frame[4:]))
	if login, ok := resp.(*kmsg.SASLAuthenticateResponse); ok && login.ErrorCode != 0 {
		return errors.New(*login.ErrorMessage)
	}
	return err
}

func logInToKafka(nc net.Conn, token string) error {
	return errors.Join(askKafka(nc, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"}),
		askKafka(nc, &kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: []byte("\x00\x00" + token)}))
}

// beginExpiringSessions returns a function that checks them once their token has expired.
func (r *rig) beginExpiringSessions() func() {
	idle := r.dialTLS(r.follower.KafkaAddr, r.tlsAs("shop"))
	stalled := r.dialTLS(r.follower.KafkaAddr, r.tls)
	check(r.t, logInToKafka(stalled, r.id.Sign("shop", nil)))
	check(r.t, askKafka(stalled, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "OAUTHBEARER"}))
	token, expired := r.id.Token("shop", testissuer.Lifetime), time.After(testissuer.Lifetime)
	var kafka [3]net.Conn
	for i := range kafka {
		kafka[i] = r.dialTLS(r.follower.KafkaAddr, r.tls)
		check(r.t, logInToKafka(kafka[i], token))
	}
	rocket := r.rocketMQ(r.tls)
	heartbeat := func() error { return statusOf(rocket.Heartbeat(r.accessKey(token), new(pb.HeartbeatRequest))) }
	check(r.t, heartbeat())
	return func() {
		<-expired
		_, err := stalled.Read(make([]byte, 1))
		r.refused("a renewal that is never completed", err, "connection reset")
		r.refused("RocketMQ after the expiry", heartbeat(), "has expired")
		r.refused("Kafka after the expiry", askKafka(kafka[0], new(kmsg.MetadataRequest)), "")
		r.refused("renewal as root", logInToKafka(kafka[1], r.rootToken), "another user")
		check(r.t, logInToKafka(kafka[2], r.id.Sign("shop", nil)))
		check(r.t, askKafka(kafka[2], new(kmsg.MetadataRequest)))
		check(r.t, askKafka(idle, new(kmsg.MetadataRequest))) // the login deadline does not apply to a certificate
	}
}

func (r *rig) checkRemoval() {
	token, shop, n := r.id.Sign("shop", nil), r.tlsAs("shop"), r.follower
	native := []net.Conn{r.dialTLS(n.ClientAddr, r.tls), r.dialWebSocket(r.tls, origin), r.dialTLS(n.ClientAddr, shop)}
	check(r.t, errors.Join(connect(native[0], token), connect(native[1], token), connect(native[2], "")))
	r.queue("removal")
	check(r.t, r.http(token, "POST", "/api/v1/topics/removal/groups/"+group+"/receive?wait_ms=100", "", nil))
	rocket := r.rocketMQ(r.tls)
	stream, err := rocket.Telemetry(r.accessKey(token))
	check(r.t, errors.Join(err, statusOf(rocket.Heartbeat(r.accessKey(token), new(pb.HeartbeatRequest)))))
	sessions := func() (count int) { // they include the Kafka clients of the earlier steps
		for id := range r.Nodes {
			var list any
			check(r.t, r.Node(id).FetchJSON("/api/v1/connections", &list))
			count += strings.Count(fmt.Sprint(list), "user:shop")
		}
		return count
	}
	if before := sessions(); before <= len(native) {
		r.t.Fatalf("only %d sessions are listed", before)
	}

	r.setUsers()
	r.awaitLogs("removed=shop")
	for _, nc := range native {
		if last, _ := io.ReadAll(nc); !strings.Contains(string(last), "revoked") {
			r.t.Errorf("a connection ended with %q", last)
		}
	}
	r.refused("RocketMQ's stream", statusOf(stream.Recv()), "UNAUTHORIZED")
	await.Equal(r.t, "the user has no sessions", 0, sessions)
	for _, p := range r.ports() {
		r.refused(p.name, p.logIn(token), p.refusal)
	}
}

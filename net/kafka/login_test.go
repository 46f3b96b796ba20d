package kafka

import (
	"crypto/tls"
	"io"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func sized(body []byte) []byte { return append(be.AppendUint32(nil, uint32(len(body))), body...) }

// announced is the start of a request that claims to have size bytes.
func announced(size int32, key kmsg.Key, version int16) []byte {
	return be.AppendUint32(be.AppendUint16(be.AppendUint16(be.AppendUint32(nil, uint32(size)), uint16(key)), uint16(version)), 1)
}

func TestLogin_SASLPlain(t *testing.T) {
	b := startBroker(t, withUsers())
	c := b.dial()
	if r := ask[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "SCRAM-SHA-256"}); r.ErrorCode != api.ErrUnsupportedSaslMechanism ||
		!slices.Equal(r.SupportedMechanisms, []string{"PLAIN"}) {
		t.Errorf("SCRAM: %+v", r)
	}
	if code := c.tryLogIn("wrong"); code != api.ErrSaslAuthenticationFailed {
		t.Errorf("a wrong token: error %d", code)
	}
	c.expectClosed("a wrong token")

	c = b.dial().logIn("producer")
	if r := ask[*kmsg.SASLAuthenticateResponse](c, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00\x00root")}); r.ErrorCode != api.ErrIllegalSaslState {
		t.Errorf("a second login: %+v", r)
	}
	c.expectClosed("a second login")

	for _, token := range []string{"root", "wrong"} {
		c = b.dial()
		c.receiveAfter(&kmsg.SASLHandshakeRequest{Mechanism: saslPlain})
		must(c.Write(sized([]byte("\x00user\x00" + token))))
		if token == "wrong" {
			c.expectClosed("a wrong token without a header")
		} else {
			must(io.ReadFull(c, make([]byte, 4)))
			c.create("t", 1)
		}
	}
	if n := b.kafka.Stats().AuthFailures; n != 2 {
		t.Errorf("%d failures were counted", n)
	}
}

func TestLogin_MustFinishInTime(t *testing.T) {
	o := withUsers()
	o.LoginTimeout = 50 * time.Millisecond
	b := startBroker(t, o)
	silent, stalled := b.dial(), b.dial()
	must(stalled.Write(announced(maxLoginBytes, kmsg.SASLAuthenticate, 1)))
	silent.expectClosed("silence")
	stalled.expectClosed("half a request")
}

func TestTLS_IsRequiredUnlessOptional(t *testing.T) {
	for name, optional := range map[string]bool{"required": false, "optional": true} {
		t.Run(name, func(t *testing.T) {
			ca := testca.New(t)
			b := startBroker(t, Options{TLS: &tls.Config{Certificates: []tls.Certificate{ca.Pair("broker")}}, TLSOptional: optional})
			secure, plain := b.dial(), b.dial()
			secure.Conn = tls.Client(secure.Conn, &tls.Config{RootCAs: ca.Pool, ServerName: "localhost"})
			secure.create("t", 1)
			secure.store("t", encode("none", []message{{value: make([]byte, 100_000)}}))
			if got := decode(t, secure.fetch(fetchRequest("t", 0))[0].RecordBatches); len(got) != 1 {
				t.Errorf("fetched %d messages", len(got))
			}
			if optional {
				plain.create("u", 1)
			} else {
				plain.send(&kmsg.ApiVersionsRequest{})
				plain.expectClosed("no TLS")
			}
		})
	}
}

func TestApiVersions_TooNewIsAnsweredInVersion0(t *testing.T) {
	c := startBroker(t, withUsers()).dial()
	c.send(&kmsg.ApiVersionsRequest{Version: 99})
	r := c.receive(&kmsg.ApiVersionsRequest{}).(*kmsg.ApiVersionsResponse)
	if first := r.ApiKeys[0]; r.ErrorCode != api.ErrUnsupportedVersion || first.ApiKey != 0 || first.MinVersion != 0 {
		t.Errorf("%+v", r)
	}
	if r := ask[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{Version: 4}); r.ErrorCode != 0 || len(r.ApiKeys) == 0 {
		t.Errorf("%+v", r)
	}
}

// The oversized requests are never completed, so the broker has to refuse them by their first bytes.
func TestRequests_BadFramesCloseTheConnection(t *testing.T) {
	b := startBroker(t, withUsers())
	withBody := func(key kmsg.Key, version int16, body string) []byte {
		return sized(append(announced(0, key, version)[4:], "\xff\xff"+body...))
	}
	for name, frame := range map[string][]byte{
		"HTTP":                 []byte("GET / HTTP/1.1\r\n\r\n"),
		"negative size":        announced(-1, kmsg.ApiVersions, 0),
		"too short":            announced(7, kmsg.ApiVersions, 0),
		"oversized":            announced(maxLoginBytes+1, kmsg.ApiVersions, 0),
		"Produce":              announced(1<<20, kmsg.Produce, 9),
		"endless tags":         withBody(kmsg.SASLAuthenticate, 2, "\x00\x01\xff\xff\xff\xff\x0f"),
		"endless header tags":  withBody(kmsg.SASLAuthenticate, 2, "\xff\xff\xff\xff\x0f"),
		"overlong SASL string": withBody(kmsg.SASLHandshake, 1, "\x7f\xff"),
	} {
		c := b.dial()
		must(c.Write(frame))
		c.expectClosed(name + " before login")
	}
	for name, frame := range map[string][]byte{
		"unknown key":        announced(100, 999, 0),
		"new Produce":        announced(100, kmsg.Produce, 99),
		"oversized Produce":  announced(maxProduceBytes+1, kmsg.Produce, 9),
		"oversized Metadata": announced(maxRequestBytes+1, kmsg.Metadata, 9),
		"huge array":         withBody(kmsg.Metadata, 1, "\x7f\xff\xff\xff"),
		"huge Produce array": withBody(kmsg.Produce, 3, "\xff\xff\x00\x01\x00\x00\x00\x00\x7f\xff\xff\xff"),
	} {
		c := b.dial().logIn("root")
		must(c.Write(frame))
		c.expectClosed(name)
	}
	b.kafka.SetMaxConnections(0)
	expectReset(t, b.kafka)
}

// withVersion returns a copy of req.
func withVersion(req kmsg.Request, version int16) kmsg.Request {
	out := kmsg.RequestForKey(req.Key())
	reflect.ValueOf(out).Elem().Set(reflect.ValueOf(req).Elem())
	out.SetVersion(version)
	return out
}

// Every version of every request is sent intact and then with random damage. The broker may respond or hang up, but must go on serving.
func TestRequests_SurviveDamageInEveryVersion(t *testing.T) {
	b := startBroker(t, Options{})
	c, random := b.dial(), rand.New(rand.NewPCG(3, 4))
	c.create("orders", 1)
	for _, op := range operations {
		key := op.req.Key()
		for version := b.kafka.routes[key].minVersion; version <= b.kafka.routes[key].maxVersion; version++ {
			req := withVersion(op.req, version)
			c.receiveAfter(req)
			for range 6 {
				damaged := b.dial()
				frame := damaged.frame(req)
				frame[8+random.IntN(len(frame)-8)] = []byte{0, 1, 0x7f, 0xff}[random.IntN(4)]
				must(damaged.Write(frame))
				_ = damaged.Close()
			}
		}
	}
}

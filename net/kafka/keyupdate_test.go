package kafka

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"log/slog"
	"strings"
	"testing"
)

// keyUpdates returns n KeyUpdate records for TLS_AES_128_GCM_SHA256, which crypto/tls cannot be made to send.
func keyUpdates(secret []byte, n int) (records []byte) {
	derive := func(label string, size int) []byte {
		info := string([]byte{0, byte(size), byte(len("tls13 " + label))}) + "tls13 " + label + "\x00"
		return must(hkdf.Expand(sha256.New, secret, info, size))
	}
	const handshake, applicationData, keyUpdate = 22, 23, 24
	content := []byte{keyUpdate, 0, 0, 1, 0, handshake}
	for range n {
		aead := must(cipher.NewGCM(must(aes.NewCipher(derive("key", 16)))))
		head := []byte{applicationData, 3, 3, 0, byte(len(content) + aead.Overhead())}
		records = aead.Seal(append(records, head...), derive("iv", 12), content, head)
		secret = derive("traffic upd", sha256.Size)
	}
	return records
}

// logLines passes on each record of a log.
type logLines chan string

func (l logLines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

func TestTLS_TooManyKeyUpdatesAreLoggedWithTheRemedy(t *testing.T) {
	o, config := optionalTLS(t)
	b, logged := startBroker(t, o), make(logLines, 16)
	o.Addr, o.Broker, o.Access = "127.0.0.1:0", b, b.kafka.opts.Access
	o.Logger = slog.New(slog.NewTextHandler(logged, &slog.HandlerOptions{Level: slog.LevelWarn}))
	watched := &testBroker{t: t, kafka: must(Listen(o))}
	defer func() { _ = watched.kafka.Shutdown(b.ctx()) }()

	var keys strings.Builder
	config.KeyLogWriter = &keys
	raw := watched.dial()
	secure := tls.Client(raw, config)
	if err := secure.Handshake(); err != nil || secure.ConnectionState().CipherSuite != tls.TLS_AES_128_GCM_SHA256 {
		t.Fatalf("no handshake with AES-128-GCM, which this test needs: %v", err)
	}
	_, line, _ := strings.Cut(keys.String(), "CLIENT_TRAFFIC_SECRET_0")
	must(raw.Write(keyUpdates(must(hex.DecodeString(strings.Fields(line)[1])), 20)))
	select {
	case record := <-logged:
		if !strings.Contains(record, "kafka.tls_failed") || !strings.Contains(record, "jdk.tls.keyLimits") {
			t.Errorf("logged %s", record)
		}
	case <-b.ctx().Done():
		t.Error("nothing was logged")
	}
}

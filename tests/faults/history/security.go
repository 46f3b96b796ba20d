package history

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// security holds the credentials of a production plan. For other plans it is nil, and gives clients no options.
type security struct {
	dir          string
	certificates *certificates
	tokens       map[string]string // by user
}

// secure configures TLS on every port of a site that has not started, and the plan's users.
func secure(target *site.Site, p *Plan) (s *security, err error) {
	s = &security{dir: filepath.Join(target.Dir, "security"), tokens: map[string]string{}}
	if err := os.Mkdir(s.dir, 0o700); err != nil {
		return nil, err
	}
	s.certificates, err = newCertificates(s.dir, target.Host, p.leafOnly)
	if err != nil {
		return nil, err
	}
	authFile, secretFile := filepath.Join(s.dir, "users.json"), filepath.Join(s.dir, "peer.secret")
	err = errors.Join(s.writeUsers(authFile, p.users()), os.WriteFile(secretFile, []byte(rand.Text()), 0o600))
	linkFile := filepath.Join(s.dir, "home.secret")
	err = errors.Join(err, os.WriteFile(linkFile, []byte(rand.Text()+rand.Text()), 0o600))
	for _, n := range target.AllNodes() {
		err = errors.Join(err, s.certificates.issue(n))
		certFile, keyFile := s.certificates.files(n)
		maps.Copy(n.Config, site.Config{
			"tls_cert_file": certFile, "tls_key_file": keyFile, "admin_tls": true,
			"auth_file": authFile, "admin_auth": true,
		})
		if p.kafkaHome != nil {
			n.Config["home_token_file"] = linkFile
		}
		if p.leafOnly {
			n.Config["tls_ca_file"] = s.certificates.ca.File
		}
		if p.nodes > 1 {
			n.Config["peer_tls"], n.Config["peer_secret_file"] = true, secretFile
		}
		n.Admin = harness.AdminAccess{TLS: s.certificates.trust(), Token: s.tokens[operatorUser]}
	}
	if target.Controller != nil {
		target.Controller.Flags = s.flags(operatorUser)
	}
	return s, err
}

func (s *security) writeUsers(path string, users []*user) error {
	for _, u := range users {
		token := rand.Text()
		s.tokens[u.Name], u.Digests = token, []string{fmt.Sprintf("%x", sha256.Sum256([]byte(token)))}
		if err := os.WriteFile(s.tokenFile(u.Name), []byte(token), 0o600); err != nil {
			return err
		}
	}
	text, err := json.MarshalIndent(map[string]any{"users": users}, "", " ")
	return errors.Join(err, os.WriteFile(path, text, 0o600))
}

func (s *security) tokenFile(user string) string { return filepath.Join(s.dir, user+".token") }

// flags are for mortarmq and mortarctl.
func (s *security) flags(user string) []string {
	if s == nil {
		return nil
	}
	return []string{"--tls-ca", s.certificates.ca.File, "--token-file", s.tokenFile(user)}
}

func (s *security) driverOptions(user string) []string {
	if s == nil {
		return nil
	}
	return []string{"ca=" + s.certificates.ca.File, "user=" + user, "token=" + s.tokens[user]}
}

func (s *security) clientOptions(user string) []client.Option {
	if s == nil {
		return nil
	}
	return []client.Option{client.WithTLS(s.certificates.trust()), client.WithToken(s.tokens[user])}
}

func (s *security) kafkaOptions(user string) []kgo.Opt {
	if s == nil {
		return nil
	}
	login := plain.Auth{User: user, Pass: s.tokens[user]}
	return []kgo.Opt{kgo.DialTLSConfig(s.certificates.trust()), kgo.SASL(login.AsMechanism())}
}

// verifySecurity requires that, after all faults, every port of a production plan has TLS and the grants apply.
func (r *run) verifySecurity(ctx context.Context) error {
	s := r.site.security
	if s == nil {
		return nil
	}
	for _, n := range r.site.AllNodes() {
		if err := s.certificates.awaitServed(ctx, n); err != nil {
			return err
		}
		r.count(securedPorts, len(certifiedPorts))
		if r.plan.nodes > 1 {
			if err := verifyPeerTLS(n); err != nil {
				return err
			}
			r.count(securedPorts, 1)
		}
	}
	return await.Poll(ctx, "a producer's user is refused a read", func() error {
		options := append(s.clientOptions(r.plan.producers[0].name), client.WithLogger(nil))
		c, err := client.Dial(ctx, r.site.groups[0].Addrs(), options...)
		if err != nil {
			return err
		}
		defer c.Close()
		if err = readOne(ctx, c, topic); err == nil {
			return await.Permanent(errors.New("it has read a message"))
		}
		return when(!errors.Is(err, protocol.CodeAccessDenied), err)
	})
}

// readOne returns nil if the client can read a message of the topic.
func readOne(ctx context.Context, c *client.Client, topic string) error {
	reader, err := c.NewReader(ctx, topic, client.ReaderOptions{StopAtEnd: true})
	if err != nil {
		return err
	}
	defer reader.Close()
	_, err = reader.Next(ctx)
	return err
}

// verifyPeerTLS reads the node's log, because only a node can complete a handshake on the peer port.
func verifyPeerTLS(n *node) error {
	text, err := os.ReadFile(n.LogPath)
	if err != nil {
		return err
	}
	connected := false
	for line := range strings.Lines(string(text)) {
		if strings.Contains(line, "event=peer.connected ") {
			if connected = true; !strings.Contains(line, " tls=true") {
				return fmt.Errorf("%s connected to a peer without TLS: %s", n.Name, line)
			}
		}
	}
	return when(!connected, fmt.Errorf("%s has logged no connection to a peer", n.Name))
}

package access

import (
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"github.com/xdg-go/scram"
)

// The SCRAM mechanisms.
const (
	SCRAMSHA256 = "SCRAM-SHA-256"
	SCRAMSHA512 = "SCRAM-SHA-512"
)

const (
	// minIterations and maxIterations are the range that Kafka allows.
	minIterations, maxIterations = 4096, 16384
	saltBytes                    = 16
	maxSCRAMMessageBytes         = 4 << 10
)

var (
	scramHashes    = map[string]scram.HashGeneratorFcn{SCRAMSHA256: scram.SHA256, SCRAMSHA512: scram.SHA512}
	verifierSyntax = regexp.MustCompile(`^(SCRAM-SHA-(?:256|512))\$(\d+):([^$:]{4,344})\$([^$:]+):([^$:]+)$`)

	errVerifier = errors.New("a SCRAM verifier has the form SCRAM-SHA-512$ITERATIONS:SALT$STOREDKEY:SERVERKEY: " +
		"mortarmq hash-password prints it")
	errWrongPassword = errors.New("the user name or the password is wrong")
	errSCRAMMessage  = errors.New("the SCRAM message is not valid; librdkafka needs version 2.6.1 or later")
)

// Verifier is what the broker knows of a password.
type Verifier struct {
	Mechanism string
	stored    scram.StoredCredentials
}

// HashPassword returns a password's verifier with a random salt, in the form of RFC 5803. Like Kafka's clients, it does
// not normalize the password.
func HashPassword(mechanism, password string) (string, error) {
	hash := scramHashes[mechanism]
	if hash == nil {
		return "", fmt.Errorf("unknown mechanism %.32q: use %s or %s", mechanism, SCRAMSHA256, SCRAMSHA512)
	}
	client, err := hash.NewClientUnprepped("", password, "")
	if err != nil {
		return "", err
	}
	salt := make([]byte, saltBytes)
	_, _ = rand.Read(salt) // never fails, by its documentation
	stored, err := client.GetStoredCredentialsWithError(scram.KeyFactors{Salt: string(salt), Iters: minIterations})
	return Verifier{mechanism, stored}.text(), err
}

func (v Verifier) text() string {
	encode := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("%s$%d:%s$%s:%s", v.Mechanism, v.stored.Iters, encode([]byte(v.stored.Salt)),
		encode(v.stored.StoredKey), encode(v.stored.ServerKey))
}

func (v Verifier) entry(user string) Entry { return Entry{KindSCRAM, digestOfJSON(user, v.text())} }

// parseVerifier never repeats the text, which could be a password that was put there by mistake.
func parseVerifier(text string) (v Verifier, err error) {
	fields := verifierSyntax.FindStringSubmatch(text)
	if fields == nil {
		return v, errVerifier
	}
	v.Mechanism = fields[1]
	v.stored.Iters, _ = strconv.Atoi(fields[2])
	if v.stored.Iters < minIterations || v.stored.Iters > maxIterations {
		return v, fmt.Errorf("a SCRAM verifier must have %d to %d iterations", minIterations, maxIterations)
	}
	var salt []byte
	for i, field := range []*[]byte{&salt, &v.stored.StoredKey, &v.stored.ServerKey} {
		if *field, err = base64.StdEncoding.DecodeString(fields[3+i]); err != nil {
			return v, errVerifier
		}
	}
	v.stored.Salt = string(salt)
	if size := scramHashes[v.Mechanism]().Size(); len(v.stored.StoredKey) != size || len(v.stored.ServerKey) != size {
		return v, errVerifier
	}
	return v, nil
}

// SCRAMMechanisms returns the mechanisms for which some user has a password.
func (c *Controller) SCRAMMechanisms() []string {
	return slices.Sorted(maps.Keys(c.current.Load().firstVerifiers))
}

// SCRAM is the broker's side of one exchange.
type SCRAM struct {
	c            *Controller
	from         Origin
	rules        *snapshot
	mechanism    string
	conversation *scram.ServerConversation
	// claimed has a digest and a subject only if the user exists. Any other name could be a misplaced password.
	claimed Credential
}

// BeginSCRAM returns nil unless the mechanism is among SCRAMMechanisms.
func (c *Controller) BeginSCRAM(mechanism string, from Origin) *SCRAM {
	x := &SCRAM{c: c, from: from, rules: c.current.Load(), mechanism: mechanism}
	if _, offered := x.rules.firstVerifiers[mechanism]; !offered {
		return nil
	}
	server, _ := scramHashes[mechanism].NewServer(x.lookUp) // it has no errors
	x.conversation, x.claimed.Kind = server.NewConversation(), KindSCRAM
	return x
}

// lookUp does not reveal whether a user exists. An unknown one gets a salt that is the same on every node, and keys
// that no password matches.
func (x *SCRAM) lookUp(user string) (scram.StoredCredentials, error) {
	model := x.rules.firstVerifiers[x.mechanism].stored
	salt, err := hkdf.Key(sha256.New, model.ServerKey, nil, "salt of the unknown user "+user, len(model.Salt))
	if p := x.rules.byName[user]; p != nil {
		for _, v := range p.SCRAM {
			if v.Mechanism == x.mechanism {
				x.claimed = Credential{Entry: v.entry(user), Subject: user}
				return v.stored, nil
			}
		}
	}
	none := make([]byte, len(model.StoredKey))
	model.Salt, model.StoredKey, model.ServerKey = string(salt), none, none
	return model, err
}

// Step responds to the client's next message. The exchange ends with a session or an error.
func (x *SCRAM) Step(message []byte) (response []byte, s *Session, err error) {
	if len(message) > maxSCRAMMessageBytes {
		return x.refuse(errSCRAMMessage)
	}
	text, err := x.conversation.Step(string(message)) // its errors quote the message
	switch actAs := x.conversation.AuthzID(); {
	case text == scram.ErrInvalidProof:
		return x.refuse(errWrongPassword)
	case err != nil:
		return x.refuse(errSCRAMMessage)
	case actAs != "" && actAs != x.conversation.Username():
		return x.refuse(errors.New("the authorization id must be empty or the user name"))
	case !x.conversation.Valid():
		return []byte(text), nil, nil
	}
	if s = x.c.bind(x.c.current.Load(), x.claimed, x.from); s == nil {
		return x.refuse(errWrongPassword) // it was changed during the exchange
	}
	return []byte(text), s, nil
}

func (x *SCRAM) refuse(reason error) ([]byte, *Session, error) {
	x.c.logRefusedLogin(x.from, x.claimed, reason)
	return nil, nil, reason
}

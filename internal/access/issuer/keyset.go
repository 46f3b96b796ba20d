package issuer

import (
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

const (
	minRSABits, maxRSABits = 2048, 8192
	// maxSkippedKeys bounds the unusable keys of a set that are remembered, and maxListedKeys those in one error.
	maxSkippedKeys, maxListedKeys = 32, 4
)

// coordinateBytes is the size of x and y on each curve of ECDSA.
var coordinateBytes = map[string]int{"P-256": 32, "P-384": 48, "P-521": 66}

// keySet is the content of a JWK set.
type keySet struct {
	keys    []jose.JSONWebKey // public signing keys
	skipped []skippedKey
}

// skippedKey says why a key is not used.
type skippedKey struct {
	id, reason string
	otherUse   bool // it is not meant for signatures, so nothing is wrong
}

func (s skippedKey) String() string { return fmt.Sprintf("key %.100q %s", s.id, s.reason) }

// parseKeys skips the keys that it cannot use, as RFC 7517, section 5, advises. It fails if none is left.
func parseKeys(text []byte) (keySet, error) {
	var set keySet
	var document struct{ Keys []json.RawMessage }
	if json.Unmarshal(text, &document) != nil || document.Keys == nil {
		return set, errors.New(`the keys are not a JWK set: expected JSON of the form {"keys": [...]}`)
	}
	for _, raw := range document.Keys {
		var members keyMembers
		key, err := members.parse(raw)
		if err == nil {
			set.keys = append(set.keys, key)
		} else if len(set.skipped) < maxSkippedKeys {
			set.skipped = append(set.skipped, skippedKey{members.ID, err.Error(), members.hasOtherUse()})
		}
	}
	if set.keys != nil {
		return set, nil
	}
	problem := "the JWK set has no public signing key"
	for _, key := range set.skipped[:min(len(set.skipped), maxListedKeys)] {
		problem += "; " + key.String()
	}
	return set, errors.New(problem)
}

// keyMembers are the members of a JWK that verification needs. Certificates and thumbprints are left out: providers
// encode them in many ways, and go-jose would refuse the whole key for that.
type keyMembers struct {
	Type      string `json:"kty"`
	ID        string `json:"kid,omitempty"`
	Use       string `json:"use,omitempty"`
	Algorithm string `json:"alg,omitempty"`
	Curve     string `json:"crv,omitempty"`
	N         string `json:"n,omitempty"`
	E         string `json:"e,omitempty"`
	X         string `json:"x,omitempty"`
	Y         string `json:"y,omitempty"`
	Private   string `json:"d,omitempty"`
}

func (m *keyMembers) hasOtherUse() bool { return m.Use != "" && m.Use != "sig" }

// parse fills in m and returns its key. The error continues "key ID".
func (m *keyMembers) parse(raw []byte) (key jose.JSONWebKey, err error) {
	if err := json.Unmarshal(raw, m); err != nil {
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
			return key, fmt.Errorf("has a member %q that is not a string", wrong.Field)
		}
		return key, errors.New("is not a JSON object")
	}
	switch {
	case m.hasOtherUse():
		return key, fmt.Errorf(`has the use %.20q, not "sig"`, m.Use)
	case m.Private != "":
		return key, errors.New("includes its private key, so anybody could sign with it")
	}
	if err := m.normalize(); err != nil {
		return key, err
	}
	text, err := json.Marshal(m)
	if err == nil {
		err = key.UnmarshalJSON(text)
	}
	if err != nil {
		return key, fmt.Errorf("is invalid: %.200s", strings.TrimPrefix(err.Error(), "go-jose/go-jose: "))
	}
	if r, isRSA := key.Key.(*rsa.PublicKey); isRSA && (r.N.BitLen() < minRSABits || r.N.BitLen() > maxRSABits) {
		return key, fmt.Errorf("has %d bits, and RSA needs %d to %d", r.N.BitLen(), minRSABits, maxRSABits)
	}
	if !key.Valid() {
		return key, errors.New("is invalid")
	}
	return key, nil
}

// normalize brings the numbers into the strict form of RFC 7518.
func (m *keyMembers) normalize() error {
	type number struct {
		name string
		text *string
	}
	var numbers []number
	size := 0
	switch {
	case m.Type == "RSA":
		numbers = []number{{"n", &m.N}, {"e", &m.E}}
	case m.Type == "EC" && coordinateBytes[m.Curve] > 0:
		numbers, size = []number{{"x", &m.X}, {"y", &m.Y}}, coordinateBytes[m.Curve]
	case m.Type == "OKP" && m.Curve == "Ed25519":
		numbers = []number{{"x", &m.X}}
	case m.Type == "EC" || m.Type == "OKP":
		return fmt.Errorf("is on the curve %.20q: use P-256, P-384, P-521 or Ed25519", m.Curve)
	default:
		return fmt.Errorf("has the type %.20q: use RSA, EC or OKP", m.Type)
	}
	for _, n := range numbers {
		value, err := base64.RawURLEncoding.DecodeString(toBase64URL.Replace(strings.TrimRight(*n.text, "=")))
		switch {
		case err != nil:
			return fmt.Errorf("has a member %q that is not base64", n.name)
		case len(value) == 0:
			return fmt.Errorf("lacks the member %q", n.name)
		case size > 0:
			value = resize(value, size)
		}
		*n.text = base64.RawURLEncoding.EncodeToString(value)
	}
	return nil
}

var toBase64URL = strings.NewReplacer("+", "-", "/", "_")

// resize adds or removes leading zeros. Libraries for big integers drop them, or add one for the sign.
func resize(number []byte, size int) []byte {
	for len(number) > size && number[0] == 0 {
		number = number[1:]
	}
	return slices.Concat(make([]byte, max(size-len(number), 0)), number)
}

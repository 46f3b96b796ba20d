package issuer

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

// Claims is the payload of a token.
type Claims map[string]any

// Match reports whether the token has all the wanted claims.
func (c Claims) Match(wanted map[string]string) bool {
	for name, want := range wanted {
		if !c.has(name, want) {
			return false
		}
	}
	return true
}

func (c Claims) has(name, want string) bool {
	value := c.lookUp(name)
	if list, ok := value.([]any); ok {
		return slices.ContainsFunc(list, func(element any) bool { return equal(element, want) })
	}
	if scopes, ok := value.(string); ok && (name == "scope" || name == "scp") { // RFC 6749, section 3.3
		return slices.Contains(strings.Split(scopes, " "), want)
	}
	return equal(value, want)
}

// lookUp follows dots into nested objects, and returns the first value that is not itself an object. Names may contain
// dots too, as in "kubernetes.io.namespace", so it tries each dot in turn. No object is visited twice.
func (c Claims) lookUp(name string) any {
	value, found := c[name]
	if _, isObject := value.(map[string]any); found && !isObject {
		return value
	}
	for i := range len(name) {
		if name[i] != '.' {
			continue
		}
		if nested, ok := c[name[:i]].(map[string]any); ok {
			if value := Claims(nested).lookUp(name[i+1:]); value != nil {
				return value
			}
		}
	}
	return nil
}

func equal(value any, want string) bool {
	switch v := value.(type) {
	case string:
		return v == want
	case json.Number:
		return v.String() == want
	case bool:
		return strconv.FormatBool(v) == want
	}
	return false
}

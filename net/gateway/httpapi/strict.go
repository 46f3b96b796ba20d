package httpapi

import (
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

// Parsers take an empty parameter for an omitted one, and pick one of several with the same name. A change would then
// select more than its sender meant, as after an unset shell variable. huma refuses unknown names; this file the rest.

// switches are the query parameters that mean true without a value.
var switches = []string{"all_groups", "dry_run", "empty_key", "force", "murmur2", "null_value", "only_this_group"}

// normalizeQuery refuses a query with an invalid escape, and escapes its semicolons. Parsers skip such parameters, and
// a request that has lost its filter selects everything.
func normalizeQuery(u *url.URL) error {
	u.RawQuery = strings.ReplaceAll(u.RawQuery, ";", "%3B")
	for pair := range strings.SplitSeq(u.RawQuery, "&") {
		if _, err := url.QueryUnescape(pair); err != nil {
			return invalid("the query parameter %.80q has an invalid escape: write a percent sign as %%25", pair)
		}
	}
	return nil
}

// checkChangeBody refuses the body of a request that changes something if its fields are ambiguous.
func checkChangeBody(r *http.Request, body []byte) error {
	neverNull := []string{"dry_run"}
	switch path.Base(r.Pattern) {
	case "reset", "retry", "dead-letter": // without a partition they apply to all
		neverNull = append(neverNull, "partition")
	case "cancel": // without an id, a position may be that of any message
		neverNull = append(neverNull, "id", "sequence")
		if !msgjson.ValidUnicode(body) { // the decoder would turn it into another id
			return invalid("the body has invalid UTF-8 or an unpaired surrogate: give the id as it was published")
		}
	}
	return checkFields(body, neverNull, "settings", "kafka")
}

// checkChangeQuery does the same for its parameters. It rewrites them, so that every parser reads what was checked.
func checkChangeQuery(r *http.Request) error {
	if r.URL.RawQuery == "" || r.Method == http.MethodGet || r.Method == http.MethodHead {
		return nil
	}
	query := url.Values{}
	for pair := range strings.FieldsFuncSeq(r.URL.RawQuery, func(c rune) bool { return c == '&' }) {
		name, value, assigned := strings.Cut(pair, "=")
		name, _ = url.QueryUnescape(name) // normalizeQuery has checked the escapes
		value, _ = url.QueryUnescape(value)
		switch {
		case query.Has(name):
			return invalid("the query parameter %.64q is repeated: give it once", name)
		case !assigned && slices.Contains(switches, name):
			value = "true"
		case value == "":
			return invalid("the query parameter %.64q is empty: give it a value, or omit it", name)
		case name == "sequence" && strings.Trim(value, "0") == "":
			return invalid("the query parameter %q is 0: sequences begin with 1", name)
		}
		query.Set(name, value)
	}
	r.URL.RawQuery = query.Encode()
	return nil
}

// checkFields checks the fields of a JSON object, and of the objects on a path of names below it. Like the decoder it
// ignores case. It leaves invalid JSON to the decoder.
func checkFields(object []byte, neverNull []string, nested ...string) error {
	in, seen := msgjson.NewLenientParser(object), map[string]bool{}
	for name := range in.Members() {
		value := in.Value()
		if value == nil {
			return nil
		}
		switch name = strings.ToLower(name); {
		case seen[name]:
			return repeatedField(name)
		case slices.Contains(neverNull, name) && string(value) == "null":
			return invalid("%s is null: give it a value, or omit it", name)
		case len(nested) > 0 && name == nested[0]:
			if err := checkFields(value, nil, nested[1:]...); err != nil {
				return err
			}
		}
		seen[name] = true
	}
	return nil
}

func repeatedField(name string) error {
	return invalid("the field %.64q is repeated: give it once", name)
}

package httpapi

import (
	"bytes"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/danielgtaylor/huma/v2"
)

const (
	// maxBodyValues bounds the memory for decoding and validating a body, which is hundreds of bytes for each value.
	maxBodyValues = 50_000
	// maxFieldErrors bounds the validation errors in one response.
	maxFieldErrors = 10
)

// checkBody buffers the body of r and refuses one that is too costly to decode, or ambiguous. An operation that
// takes no body refuses any, or a caller who put dry_run there by mistake would get the real thing.
func checkBody(r *http.Request, takesBody bool) (values int, refusal *huma.ErrorModel) {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBodyBytes))
	values = countValues(body)
	switch text := string(bytes.TrimSpace(body[:min(len(body), 64)])); {
	case err != nil:
		return 0, unreadableBody(err)
	case !takesBody && text != "" && text != "{}":
		return 0, problem(http.StatusBadRequest, "this operation takes no body: give its options as query parameters")
	case len(body) == maxBodyBytes:
		return 0, problem(http.StatusRequestEntityTooLarge,
			"the body reaches the limit of %d bytes: send less, or use the client port", maxBodyBytes)
	case values > maxBodyValues:
		return 0, problem(http.StatusRequestEntityTooLarge,
			"the body exceeds the limit of %d JSON values: send fewer messages or headers", maxBodyValues)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	return values, checkChange(r, body)
}

func unreadableBody(err error) *huma.ErrorModel {
	return problem(http.StatusBadRequest, "reading the request: %v", err)
}

// countValues returns an upper bound on the array elements and object members in JSON text.
func countValues(text []byte) (n int) {
	inString := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case !inString && (c == ',' || c == '[' || c == '{'):
			n++
		}
	}
	return n
}

// trimErrors is a huma.Transformer that keeps a validation error from echoing the request.
func trimErrors(_ huma.Context, _ string, response any) (any, error) {
	if p, ok := response.(*huma.ErrorModel); ok {
		p.Errors = p.Errors[:min(len(p.Errors), maxFieldErrors)]
		for _, e := range p.Errors {
			e.Value, e.Message = nil, spellOutMaximum(e.Message)
		}
	}
	return response, nil
}

// spellOutMaximum rewrites a limit such as 3.6e+06 in huma's message, since a parameter cannot be given in that form.
func spellOutMaximum(message string) string {
	const prefix = "expected number <= "
	text, found := strings.CutPrefix(message, prefix)
	limit, err := strconv.ParseFloat(text, 64)
	if !found || err != nil {
		return message
	}
	return prefix + strconv.FormatFloat(limit, 'f', -1, 64)
}

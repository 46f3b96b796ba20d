package httpapi

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/danielgtaylor/huma/v2"
)

// normalizeQuery refuses a query with an invalid escape, and escapes its semicolons. Parsers skip such parameters, and
// a request that has lost its filter selects everything.
func normalizeQuery(u *url.URL) *huma.ErrorModel {
	u.RawQuery = strings.ReplaceAll(u.RawQuery, ";", "%3B")
	for pair := range strings.SplitSeq(u.RawQuery, "&") {
		if _, err := url.QueryUnescape(pair); err != nil {
			return problem(http.StatusUnprocessableEntity,
				"the query parameter %.80q has an invalid escape: write a percent sign as %%25", pair)
		}
	}
	return nil
}

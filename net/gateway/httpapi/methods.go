package httpapi

import (
	"net/http"
	"strings"
)

var methods = []string{http.MethodGet, http.MethodPut, http.MethodPatch, http.MethodPost, http.MethodDelete}

// refuseMethod responds with 405 if the path of r has operations for other methods, and reports whether it has.
func refuseMethod(mux *http.ServeMux, w http.ResponseWriter, r *http.Request) bool {
	var allowed []string
	for _, method := range methods {
		if _, pattern := mux.Handler(&http.Request{Method: method, URL: r.URL}); strings.HasPrefix(pattern, method) {
			allowed = append(allowed, method)
		}
	}
	if len(allowed) == 0 {
		return false
	}
	list := strings.Join(allowed, ", ")
	w.Header().Set("Allow", list)
	writeProblem(w, problem(http.StatusMethodNotAllowed, "this path does not take %.16s: use %s", r.Method, list))
	return true
}

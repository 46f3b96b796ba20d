package httpapi

import (
	"net/http"
	"sync"

	"github.com/danielgtaylor/huma/v2"

	"github.com/mortarmq/mortarmq/net/gateway/httpapi/internal/apidoc"
)

// serveDocument serves the OpenAPI document in versions 3.1 and 3.0. Each form is rendered when it is first requested.
func serveDocument(mux *http.ServeMux, derived *huma.OpenAPI) {
	for _, form := range []struct {
		file, mediaType string
		encode          func(*huma.OpenAPI) ([]byte, error)
	}{
		{"openapi.json", "application/openapi+json", (*huma.OpenAPI).MarshalJSON},
		{"openapi.yaml", "application/openapi+yaml", (*huma.OpenAPI).YAML},
		{"openapi-3.0.json", "application/openapi+json", (*huma.OpenAPI).Downgrade},
		{"openapi-3.0.yaml", "application/openapi+yaml", (*huma.OpenAPI).DowngradeYAML},
	} {
		render := sync.OnceValues(func() ([]byte, error) {
			document, _, err := apidoc.Complete(derived)
			if err != nil {
				return nil, err
			}
			return form.encode(document)
		})
		mux.HandleFunc("GET "+Prefix+"/"+form.file, func(w http.ResponseWriter, _ *http.Request) {
			text, err := render()
			if err != nil {
				writeProblem(w, problem(http.StatusInternalServerError, "building the OpenAPI document: %v", err))
				return
			}
			w.Header().Set("Content-Type", form.mediaType)
			_, _ = w.Write(text) // fails only if the client has gone
		})
	}
}

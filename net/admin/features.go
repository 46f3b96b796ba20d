package admin

import (
	"net/http"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/feature"
)

func (s *Server) features(w http.ResponseWriter, r *http.Request) {
	snap, ok := s.view(w, r, coord.Query{})
	if !ok {
		return
	}
	reply(w, http.StatusOK, feature.Level(snap.Coord.FeatureLevel).Status(snap.Levels))
}

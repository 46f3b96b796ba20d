package admin

import (
	"bytes"
	"io"
	"iter"
	"maps"
	"net/http"
	"slices"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
)

// A family is encoded in chunks of so many series. Text hides that, but protobuf needs a message for each chunk.
const (
	seriesPerChunk   = 1000
	seriesPerMessage = 100_000
)

// lazyFamily is a family whose further series, if it has any, are created as they are written.
type lazyFamily struct {
	*dto.MetricFamily
	further iter.Seq[*dto.Metric]
}

// exposition writes the response to a scrape.
type exposition struct {
	out    io.Writer
	format expfmt.Format
	chunk  bytes.Buffer
}

// writeExposition responds with the gathered families and the table's, in the order of their names. Like package
// promhttp, it negotiates the format and honors the parameter name[].
func writeExposition(w http.ResponseWriter, r *http.Request, gathered []*dto.MetricFamily, table *seriesTable) error {
	e := exposition{out: w, format: expfmt.NegotiateAccept(r.Header, expfmt.DefaultAcceptedFormats()...)}
	w.Header().Add("Vary", "Accept")
	w.Header().Set("Content-Type", string(e.format))

	families := table.families()
	for _, family := range gathered { // a total has the name of its parts
		families[family.GetName()] = lazyFamily{family, families[family.GetName()].further}
	}
	wanted := r.URL.Query()["name[]"]
	for _, name := range slices.Sorted(maps.Keys(families)) {
		if len(wanted) > 0 && !slices.Contains(wanted, name) {
			continue
		}
		if err := e.writeFamily(families[name]); err != nil {
			return err
		}
		delete(families, name)
	}
	return nil
}

func (e *exposition) writeFamily(lazy lazyFamily) error {
	family := lazy.MetricFamily
	if lazy.further == nil {
		return e.writeChunk(family, false)
	}
	isText, continued := e.format.FormatType() == expfmt.TypeTextPlain, false
	for m := range lazy.further {
		if n := len(family.Metric); n >= seriesPerMessage || (isText && n >= seriesPerChunk) {
			if err := e.writeChunk(family, continued); err != nil {
				return err
			}
			family.Metric, continued = family.Metric[:0], isText
		}
		family.Metric = append(family.Metric, m)
	}
	return e.writeChunk(family, continued)
}

// writeChunk writes some series of a family. If they continue an earlier chunk, it leaves out the HELP and TYPE lines.
func (e *exposition) writeChunk(family *dto.MetricFamily, continued bool) error {
	e.chunk.Reset()
	if err := expfmt.NewEncoder(&e.chunk, e.format).Encode(family); err != nil {
		return err
	}
	encoded := e.chunk.Bytes()
	for continued && bytes.HasPrefix(encoded, []byte("#")) {
		_, encoded, _ = bytes.Cut(encoded, []byte("\n"))
	}
	_, err := e.out.Write(encoded)
	return err
}

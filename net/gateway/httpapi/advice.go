package httpapi

import (
	"maps"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/validation"

	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/internal/duetime"
)

// unknownParameter is huma's message for a query parameter that the operation does not have.
const unknownParameter = "unknown query parameter"

// adviseOnNames returns a huma.Transformer that adds the likely name to an error about an unknown one.
func adviseOnNames(schemas huma.Registry) huma.Transformer {
	return func(ctx huma.Context, _ string, response any) (any, error) {
		p, ok := response.(*huma.ErrorModel)
		if !ok {
			return response, nil
		}
		op := ctx.Operation()
		for _, e := range p.Errors {
			_, name, _ := strings.Cut(e.Location, ".")
			switch {
			case e.Message != unknownParameter && e.Message != validation.MsgUnexpectedProperty:
			case strings.Contains(op.Path, "/messages") && op.RequestBody != nil && duetime.MeansDelay(name):
				e.Message += ": " + msgjson.DelayAdvice
			case e.Message == unknownParameter:
				e.Message += ": " + msgjson.Advice(name, queryNames(op))
			case slices.Contains(queryNames(op), name):
				e.Message += ": give it as a query parameter"
			case !strings.Contains(name, "."): // it is not nested
				e.Message += ": " + msgjson.Advice(name, bodyNames(op, schemas))
			}
		}
		return response, nil
	}
}

func adviseOnPublishField(name string) string {
	if duetime.MeansDelay(name) {
		return msgjson.DelayAdvice
	}
	return msgjson.Advice(name, []string{"messages", "partition"})
}

func queryNames(op *huma.Operation) (names []string) {
	for _, p := range op.Parameters {
		if p.In == "query" {
			names = append(names, p.Name)
		}
	}
	return names
}

func bodyNames(op *huma.Operation, schemas huma.Registry) []string {
	schema := op.RequestBody.Content["application/json"].Schema
	if schema.Ref != "" {
		schema = schemas.SchemaFromRef(schema.Ref)
	}
	return slices.Sorted(maps.Keys(schema.Properties))
}

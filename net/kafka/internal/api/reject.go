package api

import (
	"bytes"
	"reflect"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// These bound a rejection. Clients take an entry that is missing from a response as failed.
const (
	maxRejectedEntries  = 1 << 17
	maxExplainedEntries = 2048
)

// Reject returns a response of any type in which the whole request, and each topic, partition or other entry of it, has
// failed. It returns nil if the response has no place for an error, because it would then read as a success.
func Reject(req kmsg.Request, code int16, message string) kmsg.Response {
	asked := reflect.ValueOf(req).Elem()
	if moves, ok := req.(*kmsg.AlterReplicaLogDirsRequest); ok { // its response is not grouped by directory
		var all kmsg.AlterReplicaLogDirsRequestDir
		for _, dir := range moves.Dirs {
			all.Topics = append(all.Topics, dir.Topics...)
		}
		asked = reflect.ValueOf(all)
	}
	build := func(code int16) kmsg.Response {
		resp := req.ResponseKind()
		r := rejection{code: code, message: &message}
		r.fill(reflect.ValueOf(resp).Elem(), asked)
		return resp
	}
	resp := build(code)
	if bytes.Equal(resp.AppendTo(nil), build(0).AppendTo(nil)) {
		return nil
	}
	return resp
}

// rejection relies on kmsg's naming: an entry of a response repeats the fields that identify it in the request.
type rejection struct {
	code    int16
	message *string
	entries int
}

// fill makes out the failed counterpart of asked, which is a struct, or a name or number in a list.
func (r *rejection) fill(out, asked reflect.Value) {
	if d, ok := out.Addr().Interface().(interface{ Default() }); ok {
		d.Default()
	}
	named := false
	for i := range out.NumField() {
		switch name, field := out.Type().Field(i).Name, out.Field(i); {
		case name == "ErrorCode":
			field.SetInt(int64(r.code))
		case name == "ErrorMessage":
			if r.entries <= maxExplainedEntries {
				copyScalar(field, reflect.ValueOf(r.message))
			}
		case asked.Kind() != reflect.Struct:
			named = named || copyScalar(field, asked)
		case field.Kind() == reflect.Slice && field.Type().Elem().Kind() == reflect.Struct:
			r.fillList(field, matchingRequestList(asked, name, field.Type().Elem()))
		default:
			copyScalar(field, asked.FieldByName(name))
		}
	}
}

func (r *rejection) fillList(out, asked reflect.Value) {
	if asked.Kind() != reflect.Slice {
		return
	}
	for i := 0; i < asked.Len() && r.entries < maxRejectedEntries; i++ {
		r.entries++
		out.Set(reflect.Append(out, reflect.Zero(out.Type().Elem())))
		r.fill(out.Index(i), asked.Index(i))
	}
}

// matchingRequestList returns the list that a response's list corresponds to: the one of the same name or else, for a
// list of results, the first that has entries.
func matchingRequestList(asked reflect.Value, name string, entry reflect.Type) reflect.Value {
	hasEntries := func(v reflect.Value) bool {
		return v.Kind() == reflect.Slice && v.Len() > 0 && v.Type().Elem().Kind() != reflect.Uint8
	}
	if same := asked.FieldByName(name); hasEntries(same) {
		return same
	}
	if _, isResult := entry.FieldByName("ErrorCode"); isResult {
		for i := range asked.NumField() {
			if hasEntries(asked.Field(i)) {
				return asked.Field(i)
			}
		}
	}
	return reflect.Value{}
}

// copyScalar copies a name, id or number, and reports whether the types allowed it. Either may be a pointer.
func copyScalar(to, from reflect.Value) bool {
	from = reflect.Indirect(from)
	switch {
	case !from.IsValid() || from.Kind() == reflect.Slice || from.Kind() == reflect.Struct:
		return false
	case to.Type() == from.Type():
		to.Set(from)
	case to.Type() == reflect.PointerTo(from.Type()):
		to.Set(reflect.New(from.Type()))
		to.Elem().Set(from)
	default:
		return false
	}
	return true
}

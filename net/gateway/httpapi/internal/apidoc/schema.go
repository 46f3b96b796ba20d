package apidoc

import "maps"

// object is a JSON object of the document, usually a JSON Schema. Its methods return changed copies.
type object map[string]any

func doc(text string) object { return object{"description": text} }

func typed(name string) object { return object{"type": name} }

func listOf(item object) object { return object{"type": "array", "items": item} }

func anyOf(forms ...object) object { return object{"anyOf": forms} }

func ref(name string) object { return object{"$ref": schemaPrefix + name} }

// listed converts values for enum.
func listed[T any](values []T) (list []any) {
	for _, v := range values {
		list = append(list, v)
	}
	return list
}

func (o object) and(more object) object {
	both := maps.Clone(o)
	maps.Copy(both, more)
	return both
}

func (o object) with(key string, value any) object { return o.and(object{key: value}) }

func (o object) doc(text string) object { return o.with("description", text) }

func (o object) enum(values ...any) object { return o.with("enum", values) }

func (o object) example(value any) object { return o.with("examples", []any{value}) }

func (o object) between(least, most int64) object {
	return o.and(object{"minimum": least, "maximum": most})
}

// orNull also allows null. It uses only forms that OpenAPI 3.0 can express too.
func (o object) orNull() object {
	if forms, ok := o["anyOf"].([]object); ok {
		return o.with("anyOf", append([]object{forms[0].orNull()}, forms[1:]...))
	}
	if values, ok := o["enum"].([]any); ok {
		o = o.enum(append([]any{nil}, values...)...)
	}
	return o.with("type", []any{o["type"], "null"})
}

// at returns the object at a path of keys, or nil.
func (o object) at(path ...string) object {
	for _, key := range path {
		o = asObject(o[key])
	}
	return o
}

func asObject(v any) object {
	if decoded, ok := v.(map[string]any); ok {
		return decoded
	}
	o, _ := v.(object)
	return o
}

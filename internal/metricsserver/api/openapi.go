package api

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/respond"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// object is a JSON object.
type object = map[string]any

// OpenAPIV2 returns the document of all groups, in JSON.
func (h *Handler) OpenAPIV2() []byte {
	d := newDocument(false, h.versions...)
	return appendMarshaled(nil, object{"swagger": "2.0", "info": documentInfo(), "paths": d.paths, "definitions": d.schemas})
}

// OpenAPIV3 returns a document in JSON for each path such as "apis/metrics.k8s.io/v1".
func (h *Handler) OpenAPIV3() map[string][]byte {
	all := map[string][]byte{}
	for _, v := range h.versions {
		d := newDocument(true, v)
		all["apis/"+v.String()] = appendMarshaled(nil, object{"openapi": "3.0.0", "info": documentInfo(), "paths": d.paths, "components": object{"schemas": d.schemas}})
	}
	return all
}

// serveOpenAPI serves only JSON. kube-apiserver fetches that, and converts it to protobuf for
// clients.
func (h *Handler) serveOpenAPI(w http.ResponseWriter, r *http.Request) error {
	if _, err := respond.Negotiate(r, func(f respond.Format) bool { return f.Media == respond.JSON && respond.Plain(f) }); err != nil {
		return err
	}
	var data []byte
	switch r.URL.Path {
	case "/openapi/v2":
		data = h.OpenAPIV2()
	case "/openapi/v3":
		paths := object{}
		for path, document := range h.OpenAPIV3() {
			paths[path] = object{"serverRelativeURL": fmt.Sprintf("/openapi/v3/%s?hash=%X", path, sha256.Sum256(document))}
		}
		data = appendMarshaled(nil, object{"paths": paths})
	default:
		data = h.OpenAPIV3()[strings.TrimPrefix(r.URL.Path, "/openapi/v3/")]
		if data == nil {
			return respond.Generic(http.StatusNotFound)
		}
	}

	w.Header().Set("Content-Type", respond.JSON)
	w.Header().Set("Etag", fmt.Sprintf(`"%X"`, sha256.Sum256(data)))
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
	return nil
}

func documentInfo() object {
	return object{"title": "Kubernetes metrics-server", "version": version.Version}
}

// A document contains the paths and schemas of an OpenAPI document. As with custom resources, only kinds have
// named schemas. Thus no name collides when kube-apiserver merges the document with its own.
type document struct {
	v3             bool
	paths, schemas object
}

func newDocument(v3 bool, versions ...groupVersion) document {
	d := document{v3, object{}, object{}}
	for _, v := range versions {
		for _, r := range v.resources {
			d.add(v, r)
		}
	}
	return d
}

func (d document) add(v groupVersion, r resource) {
	item := d.define(v, r.kind, r.description, schemaOf(reflect.TypeOf(r.content)))
	list := d.define(v, r.kind+"List", r.kind+"List is a list of "+r.kind+".", object{"type": "object", "properties": object{
		"apiVersion": object{"type": "string"}, "kind": object{"type": "string"},
		"metadata": schemaOf(reflect.TypeFor[metav1.ListMeta]()), "items": object{"type": "array", "items": item},
	}})
	get := func(path, action, id string, result object, parameters ...object) {
		operation := d.operation(r, result)
		for _, name := range r.params {
			isOnlyForLists := name == v1alpha1.ParamNames || slices.Contains(rankParams, name)
			if action == "list" || !isOnlyForLists {
				parameters = append(parameters, d.parameter("query", name))
			}
		}
		operation["operationId"] = id
		operation["parameters"] = parameters
		operation["x-kubernetes-action"] = action
		operation[kindExtension] = object{"group": v.Group, "version": v.Version, "kind": r.kind}
		d.paths["/apis/"+v.String()+path] = object{"get": operation}
	}
	id := "MetricsV" + v.Version[1:]
	name := d.parameter("path", "name")
	namespace := d.parameter("path", "namespace")
	labels := d.parameter("query", "labelSelector")
	fields := d.parameter("query", "fieldSelector")
	if !r.namespaced {
		get("/"+r.name, "list", "list"+id+r.kind, list, labels, fields)
		get("/"+r.name+"/{name}", "get", "read"+id+r.kind, item, name)
		return
	}
	get("/"+r.name, "list", "list"+id+r.kind+"ForAllNamespaces", list, labels, fields)
	get("/namespaces/{namespace}/"+r.name, "list", "list"+id+"Namespaced"+r.kind, list, namespace, labels, fields)
	get("/namespaces/{namespace}/"+r.name+"/{name}", "get", "read"+id+"Namespaced"+r.kind, item, namespace, name)
}

const kindExtension = "x-kubernetes-group-version-kind"

// define names the schema of a kind, and returns a reference to it.
func (d document) define(v groupVersion, kind, description string, schema object) object {
	name := "dev.holdfast.metrics." + v.Version + "." + kind
	if v.Group == metricsGroup {
		name = "io.k8s.metrics.pkg.apis.metrics." + v.Version + "." + kind
	}
	schema["description"] = description
	schema[kindExtension] = []object{{"group": v.Group, "version": v.Version, "kind": kind}}
	d.schemas[name] = schema
	if d.v3 {
		return object{"$ref": "#/components/schemas/" + name}
	}
	return object{"$ref": "#/definitions/" + name}
}

func (d document) operation(r resource, result object) object {
	content := object{respond.JSON: object{"schema": result}, respond.YAML: object{"schema": result}}
	if r.protobuf {
		content[respond.Protobuf] = object{"schema": result}
	}
	if d.v3 {
		return object{"responses": object{"200": object{"description": "OK", "content": content}}}
	}
	return object{"produces": slices.Sorted(maps.Keys(content)), "responses": object{"200": object{"description": "OK", "schema": result}}}
}

func (d document) parameter(in, name string) object {
	p := object{"in": in, "name": name, "required": in == "path"}
	if d.v3 {
		p["schema"] = object{"type": "string"}
	} else {
		p["type"] = "string"
	}
	return p
}

// servedMeta is the subset of ObjectMeta that responses contain.
type servedMeta struct {
	Name              string            `json:"name"`
	Namespace         string            `json:"namespace"`
	ResourceVersion   string            `json:"resourceVersion"`
	CreationTimestamp metav1.Time       `json:"creationTimestamp"`
	Labels            map[string]string `json:"labels"`
}

// schemaOf returns the schema of the JSON form of one of the served types.
func schemaOf(t reflect.Type) object {
	switch t {
	case reflect.TypeFor[metav1.Time](), reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case reflect.TypeFor[metav1.Duration](), reflect.TypeFor[apiresource.Quantity]():
		return object{"type": "string"}
	case reflect.TypeFor[metav1.ObjectMeta]():
		t = reflect.TypeFor[servedMeta]()
	}

	switch t.Kind() {
	case reflect.Pointer:
		return schemaOf(t.Elem())
	case reflect.Slice:
		return object{"type": "array", "items": schemaOf(t.Elem())}
	case reflect.Map:
		return object{"type": "object", "additionalProperties": schemaOf(t.Elem())}
	case reflect.Struct:
		return object{"type": "object", "properties": propertiesOf(t)}
	case reflect.Int, reflect.Int64:
		return object{"type": "integer", "format": "int64"}
	case reflect.Float64:
		return object{"type": "number", "format": "double"}
	case reflect.Bool:
		return object{"type": "boolean"}
	default:
		return object{"type": "string"}
	}
}

func propertiesOf(t reflect.Type) object {
	properties := object{}
	for field := range t.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if field.Anonymous && name == "" {
			maps.Copy(properties, propertiesOf(field.Type))
			continue
		}
		schema := schemaOf(field.Type)
		if description, ok := fieldDescriptions[name]; ok {
			schema["description"] = description
		}
		properties[name] = schema
	}
	return properties
}

// fieldDescriptions are what `kubectl explain` shows. A name means the same in every kind.
var fieldDescriptions = map[string]string{
	"apiVersion":        "The group and version of this object.",
	"kind":              "The kind of this object.",
	"metadata":          "The name and labels of the measured object.",
	"creationTimestamp": "The time of the request.",
	"timestamp":         "When it was measured.",
	"window":            "The time before the timestamp over which a rate, such as CPU usage, is averaged.",
	"usage":             "Quantities by resource: cpu in cores, memory as the working set in bytes, and swap in bytes where the kubelet reports it.",
	"containers":        "The usage of each container.",
	"usedBytes":         "Bytes in use.",
	"capacityBytes":     "The size of the filesystem or device.",
	"availableBytes":    "Bytes that can still be written.",
	"inodesUsed":        "Inodes in use.",
	"inodes":            "Inodes of the filesystem.",
	"inodesFree":        "Inodes that are left.",
	"mounts":            "The running pods that use the volume.",
	"nodeName":          "The node that runs the pod.",
	"status":            "The outcome of the last scrape.",
	"state":             "Pending, OK, Waiting (failing, but the node is new or not ready), Failing or Skipped.",
	"points":            "How many objects on this node have usage: the node itself and its containers.",
	"failure":           "Why the node is not scraped, and the remedy.",
	"warning":           "A problem that does not stop the scrape.",
	"diskFailure":       "Why volumes and ephemeral storage are not collected.",
	"absent":            "Why values are missing, by field name.",
	"cpuNanoCores":      "CPU in billionths of a core.",
	"memoryBytes":       "Memory in bytes; as usage, the working set.",
	"requests":          "The resources that the scheduler reserves.",
	"limits":            "The most that can be used. A resource without a limit is omitted.",
	"workload":          "The controller of the pod, or the pod itself.",
	"measuredPods":      "The pods that usage, requests and limits cover.",
	"rssBytes":          "Anonymous memory in bytes. A list has it with details=true.",
	"network":           "Traffic on the default interface or, if the kubelet names none, on all network cards. A list has it with details=true.",
	"pressure":          "The percentage of the last minute in which some task waited for a resource. A list has it with details=true.",
	"history":           "Mean and peak over the query parameter window, and with series=true each minute's.",
	"measured":          "How much of the window has samples.",
	"growth":            "The trend of usedBytes in the last hour, or in the query parameter window.",
	"timeUntilFull":     "How long availableBytes lasts at the current rate. Omitted if there is no forecast.",
}

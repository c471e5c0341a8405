// Package helmerror removes secrets from Helm's errors. Those errors end up in the node's status, log, state files and
// events, which more users can read than Secrets.
//
// Helm passes on the errors of its template engine, of YAML and JSON parsers and of the API server, and all of them
// quote their input. A [Masker] therefore works in two ways. It cuts the quotations that it recognizes by their form,
// which covers generated passwords too. It then replaces the secret values that it knows, wherever they are.
package helmerror

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"
	utilyaml "k8s.io/apimachinery/pkg/util/yaml"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/rejection"
)

const (
	mask = "***"
	// minLength is the length of the shortest value that is replaced. A shorter value would match by chance.
	minLength = 4
	// minPartLength is the same for a line or a word of a longer value.
	minPartLength = 6

	// goString matches a string in Go's syntax, even if it is cut off.
	goString = `"(?:[^"\\]|\\.)*(?:"|$)`
)

// quotations are the forms in which errors quote their input, with their replacements.
var quotations = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	// The YAML parser.
	{regexp.MustCompile(`(anchor) '.*' (referenced|value contains itself)`), "$1 " + mask + " $2"},
	{regexp.MustCompile("(cannot (?:decode|unmarshal) !!\\w+) `.*`"), "$1 " + mask},
	{regexp.MustCompile(`(?i)(invalid map key|unsupported map key|invalid YAML document separator).*`), "$1"},
	// The JSON parser.
	{regexp.MustCompile(`(cannot unmarshal number) [-+.\deE]+ `), "$1 "},
	{regexp.MustCompile(`(invalid character) '.{1,6}?' `), "$1 "},
	// Templates. The function tpl takes a value as a template.
	{regexp.MustCompile(`(range can't iterate over|can't give argument to non-function) .*`), "$1 a value"},
	{regexp.MustCompile(`(cannot parse template) .*`), "$1 " + mask},
	{regexp.MustCompile(`(tpl function execution for|: parsing(?: time)?|error calling urlParse: unable to parse url: parse) ` + goString), "$1 " + mask},
	// The schema of a chart's values.
	{regexp.MustCompile(`(at '[^']*':) '.*?' (does not match pattern|is not valid)`), "$1 " + mask + " $2"},
	// The API server: a value of the wrong type in a server-side apply, and the diff of a changed pod.
	{regexp.MustCompile(`(expected [^,]*, got) &.*`), "$1 another type"},
	{regexp.MustCompile(`(pod updates may not change fields) .*`), "$1 other than the image and a few others"},
	// The credentials in a URL.
	{regexp.MustCompile(`(://)[^\s/"]*@`), "$1" + mask + "@"},
}

var (
	// secretName matches the names of the values that usually contain a secret.
	secretName = regexp.MustCompile(`(?i)pass(word|wd|phrase)?$|password|secret$|token$|key$|credential|salt$|dsn$|pin$`)
	// referenceName matches those among them that only name a Secret, or a key of a Secret or of a label.
	referenceName = regexp.MustCompile(`(?i)^existing|^key$|passwordKey$|topologyKey$`)
	word          = regexp.MustCompile(`[\pL\d]+`)
	// ordinary matches the text that could as well be a word or a number of the message itself.
	ordinary = regexp.MustCompile(`^([a-z]+|\d+)$`)
)

// A Masker masks the errors of one release. It is safe for concurrent use.
type Masker struct {
	public []string

	mu      sync.Mutex // guards the field below
	secrets sets.Set[string]
}

// NewMasker returns a Masker that knows no secret yet. It never masks the public values, such as the name of the
// release, which charts often use as the name of a database or of its user.
func NewMasker(public ...string) *Masker {
	return &Masker{public: public, secrets: sets.New[string]()}
}

// Add makes a secret value known, with the encodings and the parts in which an error may quote it.
func (m *Masker) Add(value string) {
	if len(strings.TrimSpace(value)) < minLength || slices.Contains(m.public, value) {
		return
	}

	quoted := strconv.Quote(value)
	asJSON, _ := json.Marshal(value) // it cannot fail for a string
	forms := []string{
		value, quoted[1 : len(quoted)-1], string(asJSON[1 : len(asJSON)-1]),
		base64.StdEncoding.EncodeToString([]byte(value)), url.QueryEscape(value),
	}
	// A parser quotes the token at which it has stopped, and a value may be a URL or a whole configuration file.
	for _, part := range slices.Concat(strings.Split(value, "\n"), word.FindAllString(value, -1)) {
		isPlainWord := part == strings.ToLower(part) && !strings.ContainsAny(part, "0123456789")
		if len(strings.TrimSpace(part)) >= minPartLength && !isPlainWord {
			forms = append(forms, part)
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	for _, form := range forms {
		m.secrets.Insert(oneLine(form))
	}
}

// AddSecretValues adds all strings and numbers in a values file that comes from a Secret.
func (m *Masker) AddSecretValues(file []byte) { m.addFile(file, true) }

// AddValues adds those values of an ordinary values file whose names suggest a secret. The other values, such as
// images and ports, are what makes an error understandable.
func (m *Masker) AddValues(file []byte) { m.addFile(file, false) }

// AddURL adds the password and the query parameters of a URL.
func (m *Masker) AddURL(address string) {
	u, err := url.Parse(address)
	if err != nil {
		return // such an address has not passed the check of its document
	}
	password, _ := u.User.Password()
	m.Add(password)
	for _, values := range u.Query() {
		for _, value := range values {
			m.Add(value)
		}
	}
}

// Documents splits a values file into its YAML documents, all of which Helm reads. The error may quote the file.
func Documents(file []byte) (documents [][]byte, _ error) {
	if !bytes.HasSuffix(file, []byte("\n")) {
		file = append(slices.Clip(file), '\n') // the reader may drop an unterminated line
	}
	reader := utilyaml.NewYAMLReader(bufio.NewReader(bytes.NewReader(file)))
	for {
		document, err := reader.Read()
		if errors.Is(err, io.EOF) {
			return documents, nil
		}
		if err != nil {
			return nil, err
		}
		documents = append(documents, document)
	}
}

// addFile ignores errors, because Helm never gets to see an invalid values file.
func (m *Masker) addFile(file []byte, isSecret bool) {
	documents, _ := Documents(file)
	for _, document := range documents {
		var values any
		_ = yaml.Unmarshal(document, &values, func(d *json.Decoder) *json.Decoder {
			d.UseNumber()
			return d
		})
		m.addLeaves(values, isSecret)
	}
}

func (m *Masker) addLeaves(value any, isSecret bool) {
	switch value := value.(type) {
	case map[string]any:
		// Lists of environment variables have the form {name: DB_PASSWORD, value: ...}.
		variable, _ := value["name"].(string)
		for name, child := range value {
			m.addLeaves(child, isSecret || suggestsSecret(name) || (name == "value" && suggestsSecret(variable)))
		}
	case []any:
		for _, item := range value {
			m.addLeaves(item, isSecret)
		}
	case string:
		if isSecret {
			m.Add(value)
		}
	case json.Number:
		if number, err := value.Float64(); isSecret && err == nil {
			m.Add(value.String())
			m.Add(fmt.Sprint(number)) // a template prints a large number as 1.2345678e+07
		}
	}
}

func suggestsSecret(name string) bool {
	return secretName.MatchString(name) && !referenceName.MatchString(name)
}

// Error returns an error message as one line, without quotations of its input and without the known secrets.
func (m *Masker) Error(message string) string {
	message = rejection.WithoutValues(oneLine(message))
	for _, q := range quotations {
		message = q.pattern.ReplaceAllString(message, q.replacement)
	}
	return m.Text(message)
}

// Text returns any text, such as the log of a hook, without the known secrets.
func (m *Masker) Text(text string) string {
	m.mu.Lock()
	secrets := m.secrets.UnsortedList()
	m.mu.Unlock()

	// The longest value comes first, because it may contain the others.
	slices.SortFunc(secrets, func(a, b string) int { return cmp.Or(cmp.Compare(len(b), len(a)), cmp.Compare(a, b)) })
	for _, secret := range secrets {
		switch {
		case !strings.Contains(text, secret):
			// This is the usual case, and needs no pattern.
		case ordinary.MatchString(secret):
			// The user name "admin" must not garble the word "administrator".
			text = regexp.MustCompile(`\b`+secret+`\b`).ReplaceAllString(text, mask)
		default:
			text = strings.ReplaceAll(text, secret, mask)
		}
	}
	return text
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

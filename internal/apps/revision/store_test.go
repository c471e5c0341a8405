package revision

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

func TestStore(t *testing.T) {
	parser := manifest.New()
	withPassword := func(password string) *Revision {
		text := "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {page: '<unchanged>'}}\n" +
			"---\n{apiVersion: v1, kind: Secret, metadata: {name: a}, stringData: {password: " + password + "}}\n"
		return &Revision{Documents: parser.Parse("app.yaml", []byte(text)).Documents}
	}
	var record Record
	for _, password := range []string{"first", "second"} {
		record.Apply(withPassword(password), nil, time.Time{})
		record.Accept()
	}
	record.Apply(withPassword("third"), &rollout.Trial{Ran: "a migration"}, time.Time{})

	path := filepath.Join(t.TempDir(), "applications.json")
	if err := (&Store{Path: path}).Save(map[string]*Record{"app": &record}); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := bytes.Count(data, []byte("<unchanged>")); got != 1 {
		t.Errorf("a document of three revisions is stored %d times", got)
	}
	if !keyring.HasPlaintext(data) {
		t.Error("the keyring would not find the Secrets to encrypt")
	}

	store := &Store{Path: path}
	records, err := store.Load(parser)
	if err != nil {
		t.Fatal(err)
	}
	loaded := records["app"]
	for password, got := range map[string]*Revision{"first": loaded.Numbered(1), "second": loaded.Fallback, "third": loaded.Active} {
		if got.Digest() != withPassword(password).Digest() {
			t.Errorf("the %s revision has changed", password)
		}
	}
	if loaded.Trial.DataRisk() == "" {
		t.Error("the trial has forgotten the risk to data")
	}

	// A start must need no write, so the damage survives a save of what was loaded.
	if err := os.WriteFile(path, bytes.Replace(data, []byte(`"ref":2`), []byte(`"ref":99`), 1), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := store.Save(records); err != nil {
		t.Fatal(err)
	}
	if records, err = store.Load(parser); err != nil || !records["app"].Incomplete {
		t.Errorf("the loss of a document is not noticed: %v", err)
	}
}

// Overwriting the text of a document, which no caller does, shows whether a round reads it again.
func TestRoundReadsNoDocument(t *testing.T) {
	docs := manifest.New().Parse("app.yaml", []byte("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n")).Documents
	var record Record
	record.Apply(&Revision{Documents: docs}, nil, time.Time{})
	record.Accept()
	records := map[string]*Record{"app": &record}
	store := &Store{Path: filepath.Join(t.TempDir(), "applications.json")}
	saves := func() bool {
		t.Helper()
		if err := store.Save(records); err != nil {
			t.Fatal(err)
		}
		return os.Remove(store.Path) == nil
	}
	digest := record.Active.Digest()
	if !saves() {
		t.Error("a new record is not saved")
	}

	clear(docs[0].Written)
	if record.Active.Digest() != digest || record.History[0].Digest() != digest || saves() {
		t.Error("an unchanged document is read again")
	}
	if record.PausedByOwner = true; !saves() {
		t.Error("a changed record is not saved")
	}
	if docs[0].Line++; !saves() {
		t.Error("a moved document is not saved")
	}
}

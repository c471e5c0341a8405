package archive

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A backup begins with its index, and a stream cannot be written again. So if a claim fails while it is written to a
// stream, an entry named retractionName follows, which declares the claim's entries invalid. The other claims can
// then be restored. Releases before 0.10.0 reject a backup with that entry as damaged.
const retractionName = "holdfast-retracted.json"

// A retraction is the content of such an entry.
type retraction struct {
	Claims []string `json:"claims"`
	Reason string   `json:"reason"`
}

// newRetraction retracts a whole group, because its freeze may have ended before any of its volumes was read.
func newRetraction(group []*claimdata.Volume, cause error) retraction {
	r := retraction{Reason: cause.Error()}
	for _, v := range group {
		r.Claims = append(r.Claims, storedName(v.Claim))
	}
	return r
}

func (r retraction) write(archive *tar.Writer, created time.Time) error {
	content, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return writeFile(archive, Entry{Name: retractionName, Mode: 0o600, Size: int64(len(content))}, bytes.NewReader(content), created)
}

func (r retraction) omissions() (omitted []claimdata.Omission) {
	for _, claim := range r.Claims {
		omitted = append(omitted, claimdata.Omission{Claim: nameOfStored(claim), Reason: r.Reason, Missing: true})
	}
	return omitted
}

// nextValid returns the next entry of the archive, except for retractions and the entries that are known to be retracted.
func (r *Reader) nextValid() (*tar.Header, error) {
	for {
		h, err := r.archive.Next()
		if err != nil {
			return nil, err
		}
		if _, isRetracted := r.retracted[claimOf(h.Name)]; isRetracted {
			continue
		}
		if h.Name != retractionName {
			return h, nil
		}

		var found retraction
		if err := json.NewDecoder(io.LimitReader(r.archive, indexLimit)).Decode(&found); err != nil {
			return nil, fmt.Errorf("%s: %v", retractionName, err) //nolint:errorlint // io.EOF would pass for the end of the archive
		}
		for _, o := range found.omissions() {
			r.retracted[o.Claim] = o
		}
	}
}

// claimOf returns the claim that an entry of the archive belongs to, or "".
func claimOf(entry string) string {
	rest, ok := strings.CutPrefix(entry, volumeDir(""))
	names := strings.SplitN(rest, "/", 3)
	if !ok || len(names) < 3 {
		return ""
	}
	return nameOfStored(names[0] + "/" + names[1])
}

// checkUsed returns an error if the caller has been given data of a claim that has turned out to be retracted.
func (r *Reader) checkUsed() error {
	for claim, o := range r.retracted {
		if r.used.Has(claim) {
			return fmt.Errorf("the backup omits %s; to restore the other claims, exclude this claim, or save the backup to a file first", o)
		}
	}
	return nil
}

// omitRetracted moves the claims that are known to be retracted from the volumes of the index to its omissions.
func (r *Reader) omitRetracted() {
	byClaim := func(a, b claimdata.Omission) int { return strings.Compare(a.Claim, b.Claim) }
	r.Omit(slices.SortedFunc(maps.Values(r.retracted), byClaim)...)
}

package restore

import "github.com/holdfast-dev/holdfast/internal/backup/archive"

// A Source is a backup to restore: a file, or a scheduled backup that WithRepository has selected.
type Source struct {
	// Source is the whole backup file, or only the state of a scheduled backup.
	archive.Source
	// Partial restores what is readable of a damaged repository. The data that it replaces is retained.
	Partial bool

	// remote is set by WithRepository.
	remote *remote
}

// backups returns the paths that a restore must not replace, because they contain backups.
func (s Source) backups() []string {
	if s.remote != nil && s.remote.settings.Dir() != "" {
		return []string{s.remote.settings.Dir()}
	}
	return s.Files()
}

// openAll opens the backup, with the volumes that it has in a repository. The caller closes the reader.
func (s Source) openAll() (*archive.Reader, error) {
	r, err := s.Open()
	if err != nil {
		return nil, err
	}
	if s.remote != nil {
		r.Follow(s.remote.run)
		// The index of a backup in a repository lists the volumes of claims among its parts.
		for _, p := range r.Parts {
			if p.Volume != nil && !p.IsHostPath() {
				r.Volumes = append(r.Volumes, p.Volume)
			}
		}
	}
	return r, nil
}

package dashboard

import (
	"net/url"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// A window is the time that a page's charts cover.
type window struct {
	Name        string
	Start, Half string // labels of the time axis
	length      time.Duration
}

func hourWindow() window { return window{"hour", "1 h ago", "30 min", time.Hour} }

// Windows returns the windows that a user can choose.
func (*page) Windows() []window {
	return []window{hourWindow(), {"day", "24 h ago", "12 h", 24 * time.Hour}, {"week", "7 days ago", "3½ days", 7 * 24 * time.Hour}}
}

// Window returns the chosen window.
func (p *page) Window() window {
	for _, w := range p.Windows() {
		if w.Name == p.Param("window") {
			return w
		}
	}
	return hourWindow()
}

// query selects the named objects of the metrics API, with their history.
func (w window) query(names ...string) url.Values {
	query := url.Values{v1alpha1.ParamNames: {strings.Join(names, ",")}, v1alpha1.ParamSeries: {"true"}}
	if w.length > time.Hour {
		query.Set(v1alpha1.ParamWindow, w.length.String())
	}
	return query
}

package backupmodel

import "path/filepath"

// manifestDirs are the kinds of manifest directory. Each function prepares one on a host that has the default.
var manifestDirs = map[string]func(h *host){
	"default": func(*host) {},
	"disk":    func(h *host) { h.addDisk(h.manifests) },
	"symlink": func(h *host) {
		h.realManifests = h.srv + "/projects"
		h.addFixture(func() { h.symlink(h.manifests, h.realManifests, true) })
	},
	"bind mount": func(h *host) {
		h.realManifests = h.srv + "/projects"
		h.addBindMount(h.manifests, h.realManifests)
	},
	"elsewhere":           func(h *host) { h.manifests, h.realManifests = h.srv+"/projects", h.srv+"/projects" },
	"elsewhere on a disk": func(h *host) { h.manifests, h.realManifests = h.disk+"/projects", h.disk+"/projects" },
}

// A layout arranges the files of one application, or of several that share data.
type layout struct {
	name    string
	needs   needs
	arrange func(a *app)
}

// needs says on which hosts a layout can be.
type needs int

const (
	anyHost needs = iota
	// ownMounts excludes a manifest directory that is a bind mount, whose source would not show a mount inside it.
	ownMounts
	// currentBackups excludes the backups of the last release, which have no way to store or omit this data.
	currentBackups
)

// An application's manifest is in a.dir, its project's directory, unless the layout moves it.
var layouts = []layout{
	{"inside", anyHost, func(a *app) { a.writes(a.dir + "/data") }},
	{"outside", anyHost, func(a *app) { a.writes(a.srv + "/outside") }},
	{"on-disk", anyHost, func(a *app) { a.writes(a.disk + "/on-disk") }},
	{"whole-project", anyHost, func(a *app) { a.writes(a.dir) }},
	{"at-the-top", anyHost, func(a *app) {
		a.manifestFile = a.dir + ".yaml"
		a.writes(a.dir)
	}},
	{"empty", anyHost, func(a *app) { a.writes(a.dir + "/data").startsEmpty = true }},
	{"stopped", anyHost, func(a *app) {
		a.isStopped = true
		a.writes(a.dir + "/data")
	}},
	{"late", anyHost, func(a *app) {
		a.isLate = true
		a.writes(a.dir + "/data")
	}},

	// Files that no pod writes.
	{"read-only", anyHost, func(a *app) {
		a.reads(a.add(plain, a.dir+"/html"))
		a.reads(a.addFile(plain, a.dir+"/nginx.conf"))
		a.writes(a.dir + "/data")
	}},
	{"host-program", anyHost, func(a *app) {
		a.manifestFile = ""
		a.add(plain, a.dir)
	}},
	{"late-host-program", anyHost, func(a *app) {
		a.manifestFile, a.isLate = "", true
		a.add(plain, a.dir)
	}},
	{"checkout", anyHost, func(a *app) {
		a.manifestFile = ""
		a.add(plain, a.manifests+"/.git")
	}},

	// Exclusions.
	{"excluded", anyHost, func(a *app) {
		a.mount(a.add(excluded, a.dir+"/cache"))
		a.writes(a.dir + "/data")
	}},
	{"excluded-inside", anyHost, func(a *app) {
		a.writes(a.dir + "/data")
		a.mount(a.add(excluded, a.dir+"/data/cache"))
	}},
	{"excluded-project", anyHost, func(a *app) {
		a.mount(a.add(excluded, a.dir))
		a.writes(a.dir + "/db")
	}},
	{"excluded-library", currentBackups, func(a *app) { a.reads(a.add(excluded, a.dir+"/media")) }},
	{"excluded-by-the-node", currentBackups, func(a *app) {
		a.writes(a.dir + "/config")
		a.pathModes[a.add(excluded, a.dir+"/config/cache").name] = "exclude"
	}},

	// Single files.
	{"file-inside", currentBackups, func(a *app) { a.mount(a.addFile(volume, a.dir+"/app.db")) }},
	{"file-outside", currentBackups, func(a *app) { a.mount(a.addFile(volume, a.srv+"/app.db")) }},

	// Claims.
	{"claim", anyHost, func(a *app) { a.mount(a.addClaim("")) }},
	{"pv-inside", anyHost, func(a *app) { a.mount(a.addClaim(a.dir + "/data")) }},
	{"pv-outside", anyHost, func(a *app) { a.mount(a.addClaim(a.srv + "/pv-outside")) }},

	// Data of several applications.
	{"shared", anyHost, func(a *app) {
		b := a.addPeer()
		b.mount(a.writes(a.dir + "/downloads"))
		b.reads(a.writes(a.dir + "/config"))
		b.writes(b.dir + "/config")
	}},
	{"nested", anyHost, func(a *app) {
		a.writes(a.dir + "/site")
		b := a.addPeer()
		b.writes(a.dir + "/site/db")
		b.writes(b.dir + "/config")
	}},
	{"file-share", anyHost, func(a *app) {
		a.writes(a.srv + "/share")
		b := a.addPeer()
		b.writes(a.srv + "/share/config")
		b.writes(a.srv + "/share/db")
	}},
	{"hard-links", anyHost, func(a *app) {
		library := a.writes(a.disk + "/media")
		a.writes(a.disk + "/media/downloads").importer = library
	}},
	{"hard-links-of-two", anyHost, func(a *app) {
		library := a.writes(a.dir + "/media")
		a.addPeer().writes(a.dir + "/media/downloads").importer = library
	}},
	{"sub-paths", anyHost, func(a *app) {
		all := a.add(volume, a.dir+"/data")
		a.mountPart(all, "db")
		a.mountPart(all, "files")
	}},
	{"shared-by-sub-path", anyHost, func(a *app) {
		all := a.add(volume, a.srv+"/settings")
		a.mountPart(all, "a")
		a.addPeer().mountPart(all, "b")
	}},
	{"claim-by-sub-path", anyHost, func(a *app) {
		all := a.addClaim("")
		a.mountPart(all, "a")
		a.addPeer().mountPart(all, "b")
	}},
	{"claim-with-browser", anyHost, func(a *app) {
		all := a.addClaim("")
		a.mount(all)
		a.addPeer().mountPart(all, "db")
	}},

	// Symlinks.
	{"link-to-disk", anyHost, func(a *app) {
		a.addLink(a.dir+"/data", a.disk+"/link-to-disk")
		a.writes(a.dir + "/data")
	}},
	{"link-within", anyHost, func(a *app) {
		a.addLink(a.dir+"/current", "release-1")
		a.writes(a.dir + "/current")
	}},
	{"link-from-outside", anyHost, func(a *app) {
		a.addLink(a.srv+"/link-from-outside", a.dir+"/data")
		a.writes(a.srv + "/link-from-outside")
	}},
	{"linked-project", anyHost, func(a *app) {
		a.addLink(a.dir, a.disk+"/linked-project")
		a.writes(a.dir + "/data")
	}},
	{"linked-manifest", anyHost, func(a *app) {
		a.addLink(a.manifestFile, filepath.Join(a.srv, "linked-manifest", "app.yaml"))
		a.writes(a.srv + "/linked-manifest/data")
	}},

	// Mounts.
	{"disk-inside", ownMounts, func(a *app) {
		a.addDisk(a.dir + "/data")
		a.writes(a.dir + "/data")
	}},
	{"below-a-disk-inside", ownMounts, func(a *app) {
		a.addDisk(a.dir + "/disk")
		a.writes(a.dir + "/disk/data")
	}},
}

package cgroupfs

// OOMKills returns how many of a cgroup's processes the OOM killer has killed. It reads one file.
func (t *Tree) OOMKills(group string) Value {
	s := t.scratch.Get().(*scratch)
	defer t.scratch.Put(s)
	dir := t.dirs["memory"]
	name := "memory.oom_control"
	if t.unified {
		dir = t.dirs[""]
		name = "memory.events"
	}
	if data := s.file(dir, group, name); data != nil {
		return s.stat(data, oomKillNames)[0] // Both cgroup versions use this key.
	}
	return Value{}
}

package holdfastcmd

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// quotedCommand matches the arguments of a command that a message tells the operator to run.
var quotedCommand = regexp.MustCompile(`"holdfast ([a-z][^"\n]*)"`)

// Remedies are followed literally, so the commands and flags that they name must exist.
func TestQuotedCommandsExist(t *testing.T) {
	internal, found := os.DirFS("../.."), 0
	err := fs.WalkDir(internal, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(internal, path)
		for _, text := range stringLiterals(source) {
			for _, match := range quotedCommand.FindAllStringSubmatch(text, -1) {
				found++
				if word := unknownWord(strings.Fields(strings.ReplaceAll(match[1], "%s", " %s"))); word != "" {
					t.Errorf("internal/%s: %s: there is no %s", path, match[0], word)
				}
			}
		}
		return err
	})
	if err != nil || found == 0 {
		t.Fatalf("found %d commands: %v", found, err)
	}
}

func stringLiterals(source []byte) (texts []string) {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, 0)
	for _, kind, literal := s.Scan(); kind != token.EOF; _, kind, literal = s.Scan() {
		if text, err := strconv.Unquote(literal); kind == token.STRING && err == nil {
			texts = append(texts, text)
		}
	}
	return texts
}

// unknownWord returns the first subcommand or long flag in args that does not exist, or "".
func unknownWord(args []string) string {
	cmd, rest, err := newCommand().Find(args)
	switch {
	case err != nil || !cmd.HasParent():
		return args[0]
	case cmd.DisableFlagParsing: // kubectl and helm
		return ""
	case cmd.HasSubCommands() && len(rest) > 0 && regexp.MustCompile(`^[a-z]`).MatchString(rest[0]):
		return rest[0]
	}
	cmd.InitDefaultHelpFlag()
	for _, arg := range rest {
		arg, _, _ = strings.Cut(arg, "=")
		if name, ok := strings.CutPrefix(arg, "--"); ok && name != "" && cmd.Flag(name) == nil {
			return arg
		}
	}
	return ""
}

package main

import (
	"fmt"
	"io"
	"os/exec"
	"syscall"
)

// groupGuard is a process that kills a process group if this one dies. The kernel would do that for a child at most, not for the child's children.
// It reads from a pipe that only this process writes to, and which so ends with it. A nil one guards nothing.
type groupGuard struct {
	shell *exec.Cmd
	pipe  io.Writer
}

func startGroupGuard() (*groupGuard, error) {
	shell := exec.Command("/bin/sh", "-c", `trap '' HUP INT QUIT TERM; read group || exit; read end; kill -KILL "-$group"`)
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // what kills our whole group must spare it
	pipe, err := shell.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := shell.Start(); err != nil {
		return nil, err
	}
	return &groupGuard{shell, pipe}, nil
}

// watch names the group, once.
func (g *groupGuard) watch(group int) {
	if g != nil {
		fmt.Fprintln(g.pipe, group)
	}
}

// dismiss ends the guard before its pipe, so that it kills nothing.
func (g *groupGuard) dismiss() {
	if g != nil {
		_ = g.shell.Process.Kill()
		_ = g.shell.Wait() // it says that it was killed
	}
}

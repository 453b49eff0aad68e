package main

import (
	"os"

	"github.com/relay/relay/internal/app"
)

func main() {
	os.Exit(app.Main(os.Args, os.Stdout, os.Stderr, os.Environ()))
}

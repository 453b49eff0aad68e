package main

import (
	"context"
	"os"

	"github.com/relay/relay/internal/app"
)

func main() {
	os.Exit(app.Main(context.Background(), os.Args, os.Stdout, os.Stderr, os.Environ()))
}

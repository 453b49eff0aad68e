package docs

//go:generate go test ../internal/app ../internal/monitor -run ^TestReference -update-reference

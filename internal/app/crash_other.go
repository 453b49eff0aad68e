//go:build !unix

package app

func forbidCoreDump() {}

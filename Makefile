# Shortcuts for the CMake presets and for scripts/. `make help` lists the targets. Targets that build or check first
# install missing Debian packages (scripts/setup).

PREFIX ?= /usr/local
RELEASE := build/release
CMAKE = cmake --preset
CONFIGURE = scripts/setup build && mkdir -p build && { $(CMAKE) $1 >build/$1.log 2>&1 || { cat build/$1.log; exit 1; }; }

.DEFAULT_GOAL := all
.PHONY: all demo test check check-long check-all campaign docs bench install uninstall dist deb wheel artifacts release
.PHONY: format tidy coverage clean help

all: ## build the libraries, the server and the examples (build/release)
	@$(call CONFIGURE,release)
	@cmake --build $(RELEASE)

# Without an earlier `make`, the demo compiles the server without optimization, which takes less than half of the time.
DEMO = $(if $(wildcard $(RELEASE)/bin/datacake),release,demo)
demo: ## run three nodes: kill a node during writes, then the leader of a job queue, and check the data
	@$(call CONFIGURE,$(DEMO))
	@cmake --build build/$(DEMO) --target datacake-command
	@scripts/demo build/$(DEMO)

test: ## build and run only the unit tests whose names match a regular expression, as in make test TESTS=store-sync
	@scripts/setup check
	@scripts/test '$(TESTS)'

check: ## build and run the short test suite, in a few minutes
	@scripts/setup check
	@scripts/check quick

check-long: ## run the checks that are too slow for CI; a second call runs only the steps that have not passed
	@scripts/setup all
	@scripts/check long

check-all: ## run all tests, sanitizers, fuzzers, linters and package checks, without shortcuts
	@scripts/setup all
	@scripts/check all

campaign: ## run unused seeds of the simulator, as in make campaign WORKLOAD=sharded [CPU_SECONDS=3600]
	@scripts/setup check
	@scripts/campaign $(WORKLOAD) $(if $(CPU_SECONDS),--cpu-seconds $(CPU_SECONDS))

docs: ## build the manual as a searchable site (build/site)
	@scripts/setup docs
	@scripts/docs/build_site.py build/site-work build/site

bench: all ## run the benchmarks
	@cmake --build $(RELEASE) --target benchmarks
	@for bench in $(RELEASE)/bin/bench-*; do [ -x "$$bench" ] || continue; echo "== $${bench##*/}"; "$$bench" || exit 1; done

install: all ## install into PREFIX (default: /usr/local), below DESTDIR if that is set
	@cmake --install $(RELEASE) --prefix "$(PREFIX)" >$(RELEASE)/install.log || { cat $(RELEASE)/install.log; exit 1; }
	@if [ -z "$(DESTDIR)" ] && [ "$$(id -u)" = 0 ]; then ldconfig; fi
	@echo "installed into $(DESTDIR)$(PREFIX)"

# It installs into an empty folder to learn the names: CMake's own list is that of the last PREFIX, and gone after `make clean`.
# The names are whole paths, since only CMake knows what it makes of a PREFIX that is empty or relative.
uninstall: all ## remove what `make install` puts into PREFIX
	@rm -rf $(RELEASE)/installed
	@DESTDIR="$(abspath $(RELEASE))/installed" cmake --install $(RELEASE) --prefix "$(PREFIX)" >/dev/null
	@find $(RELEASE)/installed ! -type d -printf '%P\n' | while read -r file; do rm -f "$(DESTDIR)/$$file" || exit 1; done
	@find $(RELEASE)/installed -type d -name datacake -printf '%P\n' | while read -r folder; do \
		rmdir "$(DESTDIR)/$$folder" 2>/dev/null || true; done
	@rm -rf $(RELEASE)/installed
	@if [ -z "$(DESTDIR)" ] && [ "$$(id -u)" = 0 ]; then ldconfig; fi
	@echo "removed from $(DESTDIR)$(PREFIX)"

dist: ## build a tarball of the source (build/datacake-VERSION.tar.gz)
	@scripts/package dist

deb: ## build Debian packages of the server, the libraries and the development files (build/deb)
	@scripts/setup deb
	@scripts/package deb

wheel: all ## build the Python package, with its libraries and the server (build/dist)
	@scripts/setup wheel
	@scripts/wheel $(RELEASE) build/dist

artifacts: all ## build the server's tarball, the OCI image, the chart, all packages and checksums (build/artifacts)
	@scripts/setup release
	@scripts/release all $(RELEASE) build/artifacts

release: artifacts ## build the artifacts, and then run make check-all
	@scripts/setup all
	@scripts/check all

format: ## run clang-format on every C file
	@scripts/setup all
	@scripts/tidy --format

tidy: ## check the style, the layering and the symbols
	@scripts/setup all
	@$(CMAKE) gcc >/dev/null && cmake --build build/gcc --target layers >/dev/null
	@scripts/tidy --symbols build/gcc

coverage: ## report the test coverage of each layer
	@scripts/setup all
	@scripts/coverage

clean: ## remove everything that was built
	@rm -rf build

help: ## print this list
	@sed -n 's/^\([a-z-]*\):.*## /\1: /p' Makefile | while IFS=: read -r name text; do printf '  make %-11s%s\n' "$$name" "$$text"; done

# Builds the examples into OUT. Debian's packages for that: capnproto libcapnp-dev g++ make.
SCHEMAS ?= ../../capnp/schema
OUT ?= ../../target/cpp
CXXFLAGS ?= -O2 -DNDEBUG
LDLIBS = -lcapnp-rpc -lcapnp -lkj-tls -lkj-async -lkj
COMPILE = $(CXX) -std=c++17 -pthread $(CXXFLAGS) -I$(OUT)
# Otherwise capnp warns after `make -C`.
export PWD = $(CURDIR)

all: $(OUT)/greeting $(OUT)/transfer $(OUT)/load

$(OUT)/%: %.cpp store.h tls.h $(OUT)/schemas.o
	$(COMPILE) -include $(OUT)/all.h $< $(OUT)/schemas.o -o $@ $(LDFLAGS) $(LDLIBS)

# To save time, the headers are precompiled and the generated sources are one translation unit.
$(OUT)/schemas.o: $(wildcard $(SCHEMAS)/*.capnp)
	mkdir -p $(OUT)
	capnp compile --no-standard-import -I$(SCHEMAS)/include --src-prefix=$(SCHEMAS) -oc++:$(OUT) $^
	printf '#include <%s>\n' pinion.capnp.h capnp/rpc-twoparty.h iostream > $(OUT)/all.h
	$(COMPILE) -xc++-header $(OUT)/all.h
	cat $(OUT)/*.capnp.c++ | $(COMPILE) -include $(OUT)/all.h -xc++ -c - -o $@

.PHONY: all

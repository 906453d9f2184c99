// Linked into the static program. It finds hosts and accounts without the modules that /etc/nsswitch.conf names: those belong to
// the machine's version of glibc, and can crash a program that contains another one.
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "the static program needs glibc 2.34 or newer, which has these lookups built in"
#endif

__attribute__((constructor)) static void use_builtin_lookups(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
}

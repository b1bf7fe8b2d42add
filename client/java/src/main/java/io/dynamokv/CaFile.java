package io.dynamokv;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import okhttp3.OkHttpClient;

/** Trusts the CAs in a PEM file. It reads the file for each handshake, because a CA can be rotated. */
record CaFile(Path path) implements X509TrustManager {
  void configure(OkHttpClient.Builder builder) {
    try {
      load();
      var tls = SSLContext.getInstance("TLS");
      tls.init(null, new TrustManager[] {this}, null);
      builder.sslSocketFactory(tls.getSocketFactory(), this);
    } catch (GeneralSecurityException cause) {
      throw new IllegalArgumentException(cause.getMessage(), cause);
    }
  }

  private X509TrustManager load() throws CertificateException {
    try {
      // The parser misses a certificate after a byte order mark. ISO 8859-1 keeps all other bytes, as DER needs.
      String text = Files.readString(path, ISO_8859_1).replace("\u00EF\u00BB\u00BF-----", "-----");
      var file = new ByteArrayInputStream(text.getBytes(ISO_8859_1));
      var store = KeyStore.getInstance(KeyStore.getDefaultType());
      store.load(null, null);
      for (var ca : CertificateFactory.getInstance("X.509").generateCertificates(file))
        store.setCertificateEntry("ca-" + store.size(), ca);
      if (store.size() == 0) throw new CertificateException("it has no certificate");
      var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      factory.init(store);
      return (X509TrustManager) factory.getTrustManagers()[0];
    } catch (CertificateException cause) {
      throw new CertificateException(
          "the CA file " + path + " is not PEM, or has no certificate; convert it if it is UTF-16", cause);
    } catch (IOException | GeneralSecurityException cause) {
      throw new CertificateException("cannot read the CA file " + path + ": " + cause, cause);
    }
  }

  @Override
  public void checkServerTrusted(X509Certificate[] chain, String authType) throws CertificateException {
    load().checkServerTrusted(chain, authType);
  }

  @Override
  public void checkClientTrusted(X509Certificate[] chain, String authType) throws CertificateException {
    throw new CertificateException("this is not a server");
  }

  @Override
  public X509Certificate[] getAcceptedIssuers() {
    return new X509Certificate[0];
  }
}

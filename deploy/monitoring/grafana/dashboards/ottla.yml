apiVersion: 1
providers:
  - name: Ottla
    type: file
    options:
      path: /etc/ottla/dashboards

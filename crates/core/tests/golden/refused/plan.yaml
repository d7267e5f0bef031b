refused:
- 'InvalidMemberCount: spec.members: 4 refused: acme-quorum needs an odd number for its quorum; 4 members tolerate no more failures than 3. Use 3 or 5'
- 'InvalidSetting: spec.config.max-conections: unknown setting. Did you mean max-connections?'
- 'InvalidDurability: spec.durability: Async refused: acme-quorum offers Quorum'
records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 joined incarnation inc-1 engineId e-1
- orders-2 joined incarnation inc-2 engineId e-2
